package jetstream

import (
	"encoding/json"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/ordering"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/storage/wal"
)

// TestMessageTrace checks the trace events of streams. The events and responses were recorded from
// nats-server.
func TestMessageTrace(t *testing.T) {
	for _, kind := range []jetstream.StorageType{jetstream.FileStorage, jetstream.MemoryStorage} {
		t.Run(kind.String(), func(t *testing.T) { testMessageTrace(t, kind) })
	}
}

func testMessageTrace(t *testing.T, kind jetstream.StorageType) {
	n := startNode(t, t.TempDir())
	nc, js := n.connect()
	ctx := testContext(t)
	s := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, Storage: kind, Duplicates: time.Hour, MaxMsgSize: 200})
	createStream(t, js, jetstream.StreamConfig{Name: "I", Subjects: []string{"i.*"}, Storage: kind, Retention: jetstream.InterestPolicy})
	createStream(t, js, jetstream.StreamConfig{
		Name: "X", Subjects: []string{"y.*"}, Storage: kind, SubjectTransform: &jetstream.SubjectTransformConfig{Source: "y.*", Destination: "z.{{wildcard(1)}}"},
	})
	trace := must(nc.SubscribeSync("tr"))
	inbox := must(nc.SubscribeSync("re"))
	const only = "Nats-Trace-Only"
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		subj   string
		size   int
		hdr    []string
		want   string // the expected trace event of the stream
		answer string // the expected response to the publish; empty if there is none
	}{
		{"s.a", 0, nil, `{"stream":"S","subject":"s.a","type":"js"}`, `{"stream":"S","seq":1}`},
		{"s.a", 0, []string{only, "1"}, `{"stream":"S","subject":"s.a","type":"js"}`, ""},
		{"y.a", 0, nil, `{"stream":"X","subject":"z.a","type":"js"}`, `{"stream":"X","seq":1}`},
		{"y.a", 0, []string{only, "1"}, `{"stream":"X","subject":"z.a","type":"js"}`, ""},
		{"i.a", 0, nil, `{"nointerest":true,"stream":"I","subject":"i.a","type":"js"}`, `{"stream":"I","seq":1}`},
		{"i.a", 0, []string{only, "1"}, `{"nointerest":true,"stream":"I","subject":"i.a","type":"js"}`, ""},
		{"s.a", 0, []string{"Nats-Msg-Id", "7", only, "1"}, `{"stream":"S","subject":"s.a","type":"js"}`, ""},
		{"s.a", 0, []string{"Nats-Msg-Id", "7"}, `{"stream":"S","subject":"s.a","type":"js"}`, `{"stream":"S","seq":2}`},
		{"s.a", 0, []string{"Nats-Msg-Id", "7"}, `{"error":"msgid is duplicate","stream":"S","type":"js"}`, `{"stream":"S","seq":2,"duplicate":true}`},
		{"s.a", 0, []string{"Nats-Msg-Id", "7", only, "1"}, `{"error":"msgid is duplicate","stream":"S","type":"js"}`, `{"stream":"S","seq":2,"duplicate":true}`},
		{"s.a", 200, nil, `{"error":"maximum payload exceeded","stream":"S","type":"js"}`, `10054`},
		{"s.a", 200, []string{only, "1"}, `{"error":"maximum payload exceeded","stream":"S","type":"js"}`, `10054`},
		{"s.a", 0, []string{"Nats-Expected-Last-Sequence", "77"}, `{"error":"last sequence mismatch: 77 vs 2","stream":"S","type":"js"}`, `10071`},
		{"s.a", 0, []string{"Nats-Expected-Last-Sequence", "77", only, "1"}, `{"error":"last sequence mismatch: 77 vs 2","stream":"S","type":"js"}`, `10071`},
		{"s.a", 0, []string{"Nats-Expected-Last-Msg-Id", "78"}, `{"error":"last msgid mismatch: \"78\" vs \"7\"","stream":"S","type":"js"}`, `10070`},
	} {
		m := nats.NewMsg(c.subj)
		m.Reply, m.Data = "re", make([]byte, c.size)
		m.Header.Set("Nats-Trace-Dest", "tr")
		for i := 0; i < len(c.hdr); i += 2 {
			m.Header.Set(c.hdr[i], c.hdr[i+1])
		}
		check(nc.PublishMsg(m))
		var doc struct {
			Events []map[string]any `json:"events"`
		}
		check(json.Unmarshal(must(trace.NextMsg(testwait.Patience)).Data, &doc))
		if len(doc.Events) != 2 {
			t.Fatalf("%s %s: %v", c.subj, c.hdr, doc.Events)
		}
		delete(doc.Events[1], "ts")
		if got := must(json.Marshal(doc.Events[1])); string(got) != c.want {
			t.Errorf("%s %s: got %s, want %s", c.subj, c.hdr, got, c.want)
		}
		check(nc.Flush())
		pending, _, _ := inbox.Pending()
		var answer string
		if pending > 0 {
			answer = string(must(inbox.NextMsg(testwait.Patience)).Data)
			var refused struct {
				Error *struct {
					Code int `json:"err_code"`
				} `json:"error"`
			}
			if check(json.Unmarshal([]byte(answer), &refused)); refused.Error != nil {
				answer = fmt.Sprint(refused.Error.Code)
			}
		}
		if answer != c.answer {
			t.Errorf("%s %s: answered %s, want %s", c.subj, c.hdr, answer, c.answer)
		}
	}
	if got := must(s.GetMsg(ctx, 1)).Header.Get("Nats-Trace-Dest"); got != "trace disabled" {
		t.Errorf("stored to be traced again: %q", got)
	}
}

// fullLog refuses messages for lack of room.
type fullLog struct {
	ordering.Log
	full atomic.Bool
}

func (l *fullLog) Propose(g storage.GroupID, tag any, parts ...[]byte) error {
	if l.full.Load() {
		return wal.ErrNoSpace
	}
	return l.Log.Propose(g, tag, parts...)
}

// A traced message is stored and refused like any other.
func TestTraceChangesNothing(t *testing.T) {
	log := &fullLog{}
	n := startNode(t, t.TempDir(), through(log, &log.Log))
	_, js := n.connect()
	ctx := testContext(t)
	s := createStream(t, js, jetstream.StreamConfig{Name: "S"})
	for _, key := range []string{"Plain", "Nats-Trace-Dest"} {
		m := &nats.Msg{Subject: "S", Header: nats.Header{key: {"tr"}, "Nats-Request-Info": {`{"acc":"A"}`}}}
		log.full.Store(false)
		stored := must(s.GetMsg(ctx, must(js.PublishMsg(ctx, m)).Sequence))
		if who := stored.Header.Get("Nats-Request-Info"); who != "" {
			t.Errorf("%s: the stream stores the requester %s", key, who)
		}
		log.full.Store(true)
		if _, err := js.PublishMsg(ctx, m); errorCode(err) != 10023 {
			t.Errorf("%s: a full log answers %v", key, err)
		}
	}
}
