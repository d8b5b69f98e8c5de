package leafnode

import (
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/broker"
)

func takesSales(_, stream, subj string) bool { return stream == "SALES" && subj == "pos" }

// A client may give its queue group the name of an export's mark.
func TestQueueGroupIsNoMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub := newNode(t, broker.Options{}, Options{Listener: &Listener{}, StreamTakes: takesSales})
		edge := newNode(t, broker.Options{}, Options{Remotes: []Remote{hub.remote("")}})
		exported, member := hub.listen("pos", exportedGroup+"SALES"), hub.listen("pos", escapedGroup+"q")
		edge.publish("pos", "", "x")
		same(t, []any{exported(), member()}, "[[pos x] [pos x]]")
	})
}

func TestSampleRevealsDoubles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub := newNode(t, broker.Options{}, Options{Listener: &Listener{}, StreamTakes: takesSales})
		sales := func(string, []byte) []string { return []string{"OTHER", "SALES"} }
		edge := newNode(t, broker.Options{}, Options{Remotes: []Remote{hub.remote("")}, ExportTargets: sales, CopyTargets: sales})
		hub.listen("*", "")
		after := func(subj string) string {
			time.Sleep(sampleEvery)
			edge.publish(subj, "", "x")
			synctest.Wait()
			return hub.StoresTwice()
		}
		same(t, after("pos"), "") // the hub is not this edge's own
		hub.listen("$LDS.hub-of-"+edge.broker.ID(), "")
		same(t, after("other"), "")
		same(t, after("pos"), "SALES")
		time.Sleep(incidentLifetime)
		same(t, hub.StoresTwice(), "")
	})
}
