package writes

import (
	"io"
	"testing"

	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/parttest"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
)

// uplink is a Link that records what it takes.
type uplink struct {
	Link
	refusal string
	queued  []string // the subjects on the wire
}

func (u *uplink) RefusesWrite([]byte) string { return u.refusal }
func (*uplink) Backlog() <-chan struct{}     { return nil }

func (u *uplink) Enqueue(m *broker.LeafMsg, r traffic.Route) string {
	u.queued = append(u.queued, string(m.Subject[r.Strip:]))
	return ""
}

// The description of an object that lacks a chunk would replace an intact one.
func TestRefusedChunkStopsItsObject(t *testing.T) {
	b, u, tally := parttest.Broker(t), new(uplink), new(traffic.CounterTree)
	var conn *Conn
	e := NewEdge(EdgeOptions{Broker: b, Tally: tally, Settings: func() *plan.Settings { return new(plan.Settings) }, Conn: func() *Conn { return conn }})
	conn = e.NewConn(parttest.Session(t, io.Discard), u)
	_, err := b.Account().Handle("$O.B.>", func(m *broker.Msg) { e.Write(m) })
	parttest.Equal(t, "the handler", err, nil)
	put := func(id, refusal string) {
		u.refusal = refusal
		b.Account().Publish("$O.B.C."+id, "", nil, nil)
		u.refusal = ""
		b.Account().Publish("$O.B.M."+id, "", nil, []byte(`{"nuid":"`+id+`"}`))
	}
	put("broken", RefusedUnreachable)
	put("whole", "")
	parttest.Equal(t, "queued", u.queued, []string{"$O.B.C.whole", "$O.B.M.whole"})
	parttest.Equal(t, "dropped", tally.Counters().Dropped, 2)
}

func TestHubChecksEachWrite(t *testing.T) {
	r := &plan.Rights{Publish: plan.Permission{Allow: []string{"jobs.>", "$JS.API.>"}}}
	for subj, want := range map[string]bool{"jobs.done": true, "other": false, "jobs..done": false, "$JS.API.INFO": false} {
		refused := Decode(r, &frame.Message{Subject: []byte(subj), Request: true}, new(broker.LeafMsg))
		parttest.Equal(t, "taken: "+subj, refused == "", want)
	}
}
