package summaries

import (
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/storage"
	"petiole/sync/reduce"
)

func summaryID(m storage.Message) string {
	return must(nats.DecodeHeadersMsg(m.Header)).Get(reduce.IDHeader)
}

// The clock stands still, so the two readings differ in nothing but their stream.
func TestRecreatedStreamGivesNewIDs(t *testing.T) {
	run(t, bySubject(hourly), func(p *plant) {
		for i, rule := range []string{hourly + ",min", hourly} {
			p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}})
			p.publish(1)
			p.await(counts{reduced: uint64(i + 1), open: 1})
			p.Must("delete", p.js.DeleteStream("APP"))
			p.export(bySubject(rule))
			p.await(counts{reduced: uint64(i + 1)})
		}
		p.expect("1/1 partial", "1/1 partial")
		if list := p.stored(); summaryID(list[0]) == summaryID(list[1]) {
			p.T.Errorf("both summaries have the header %q", list[0].Header)
		}
	})
}

func TestTwoRulesOnOneStreamGiveTwoIDs(t *testing.T) {
	run(t, "", func(p *plant) {
		p.addStream(nats.StreamConfig{Name: "APP", Subjects: []string{"plant.>"}})
		p.export(bySubject(hourly) + `, {stream: APP, to: PEAKS, reduce: "every=1h stats=sum,max"}`)
		p.publish(1)
		p.finish(1)
		p.expectIn("PEAKS", "1/1")
		if id := summaryID(p.stored()[0]); id == summaryID(p.storedIn("PEAKS")[0]) {
			p.T.Errorf("both summaries have the ID %q", id)
		}
	})
}
