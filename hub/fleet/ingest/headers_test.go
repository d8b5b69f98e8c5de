package ingest_test

import (
	"fmt"
	"slices"
	"testing"

	"petiole/hub/fleet/ingest"
	engine "petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/exportdata"
	"petiole/storage"
	"petiole/sync/auth"
	"petiole/sync/frame"
)

// The hub removes the Petiole-* headers that an edge's clients have set. The hash over the exported
// messages that the hub reports in its position still matches the edge's, wherever a full stream
// splits the batch.
func TestReservedHeaders(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const unit = "NATS/1.0\r\nUnit: Petiole-bar\r\n\r\n"
		headers := []struct{ sent, stored string }{
			{unit, unit},
			{"NATS/1.0\r\nPetiole-Edge: store-2\r\n\r\n", ""},
			{"NATS/1.0\r\nNmqtt-Prop: Petiole-Edge=a\r\nUnit: Petiole-bar\r\nNmqtt-Prop:%20%70etiole-Time=now\r\n\r\n", unit},
			{"NATS/1.0\r\npetiole-edge: a\r\nUnit: Petiole-bar\r\n PETIOLE-Later : b\r\n\r\n", unit},
			{"", ""},
			{"NATS/1.0\rPetiole-Edge: a\r\nUnit: Petiole-bar\r\nX: y\rPetiole-Time: now\r\n\r\n", unit},
		}
		n := startNode(t, t.TempDir())
		targets := ingest.New(ingest.Options{Engine: n.engine, Patience: 1})
		for room := 1; room <= len(headers); room++ {
			name, uid := fmt.Sprint("S", room), exportdata.UID{9}
			s, err := n.engine.EnsureStream(api.StreamConfig{
				Name: name, MaxMsgs: int64(room), Discard: api.DiscardNew, Metadata: map[string]string{engine.MetaIngest: "true"},
			})
			if err != nil {
				t.Fatal(err)
			}
			target, err := targets.Open(t.Context(), &auth.Identity{EdgeID: "E", Streams: []string{name}}, &frame.Offer{ID: 1, To: name, UID: uid})
			if err != nil {
				t.Fatal(err)
			}
			b := frame.Batch{Incarnation: 1, Base: 1, First: 1, Prev: exportdata.Seed(uid, 1, 1)}
			b.Chain = b.Prev
			var links exportdata.Chainer
			var want []string
			chains := map[uint64]exportdata.Chain{}
			for i, h := range headers { // leave a gap in the sequence numbers before each message
				gap := exportdata.Gap{First: b.Through + 1, Last: b.Through + 1, Reason: exportdata.GapRemoved}
				m := exportdata.Msg{Seq: b.Through + 2, Subject: "s", Header: []byte(h.sent)}
				chains[gap.Last] = links.Gap(b.Chain, gap)
				chains[m.Seq] = links.Msg(chains[gap.Last], m.Seq, m.Subject, m.Header, nil)
				b.Gaps, b.Msgs, b.Through, b.Chain = append(b.Gaps, gap), append(b.Msgs, m), m.Seq, chains[m.Seq]
				if i < room {
					want = append(want, h.stored)
				}
			}
			done := make(chan error, 1)
			if err = target.Ingest(t.Context(), &b, func(_ frame.Position, err error) { done <- err }); err == nil {
				err = <-done
			}
			if full := room < len(headers); (err != nil) != full {
				t.Errorf("room for %d: %v", room, err)
			}
			pos, _, err := s.DurablePosition("E", uid)
			if err != nil || pos.Chain != chains[pos.Through] || pos.Msgs != uint64(room) {
				t.Errorf("room for %d: position %+v, %v", room, pos, err)
			}
			var got []string
			err = s.Range(1, func(m storage.Message) bool { got = append(got, string(m.Header)); return true })
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("room for %d: stored %q, want %q (%v)", room, got, want, err)
			}
		}
	})
}
