package leafnode

import (
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/nats/broker"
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

// exporting makes the node export the messages on filter.
func (n *node) exporting(filter string) {
	_, err := n.acc.Handle(filter, func(m *broker.Msg) {
		m.Capture("EXPORT", false, func(*broker.Msg) (bool, bool) { return true, true })
	})
	must(n.t, err)
	synctest.Wait()
}

func TestOwnHubLearnsOfUnmarkedDoubles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub := newNode(t, broker.Options{}, Options{Listener: &Listener{}, StreamTakes: takesSales})
		edge := newNode(t, broker.Options{}, Options{
			Remotes:       []Remote{hub.remote("")},
			ExportTargets: func(string, []byte) []string { return []string{"SALES"} },
			CopyTargets:   func(string, []byte) []string { return nil },
		})
		hub.listen("pos", "")
		edge.exporting("pos")
		edge.publish("pos", "", "before the link")
		synctest.Wait()
		edge.Kick(edge.Conns()[0].ID)
		time.Sleep(time.Minute)
		same(t, hub.StoresTwice(), "")
		hub.listen("$LDS.hub-of-"+edge.broker.ID(), "")
		same(t, hub.StoresTwice(), "SALES")

		time.Sleep(incidentLifetime)
		edge.publish("pos", "", "marked")
		synctest.Wait()
		same(t, hub.StoresTwice(), "")
		hub.publish("pos", "", "at the hub")
		synctest.Wait()
		same(t, hub.StoresTwice(), "SALES")
	})
}

func TestEdgesReportASharedUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		centre := newHub(t)
		shop := func(filter string, deny ...string) *node {
			r := centre.remote("")
			r.DenyImports = deny
			n := newNode(t, broker.Options{}, Options{Remotes: []Remote{r}})
			n.exporting(filter)
			return n
		}
		a, b, denying, own := shop("pos.>"), shop("pos.>"), shop("pos.>", "pos.>"), shop("own.>")
		after := func(from *node, subj string) []string {
			time.Sleep(uploadIdle + incidentLifetime)
			from.publish(subj, "", "x")
			synctest.Wait()
			return []string{a.SharedUpload(), b.SharedUpload(), denying.SharedUpload(), own.SharedUpload()}
		}
		same(t, after(centre, "own.a"), []string{"", "", "", ""})
		same(t, after(a, "pos.a"), []string{"", "pos.>", "", ""})
		same(t, after(centre, "pos.a"), []string{"pos.>", "pos.>", "", ""})
		a.Close()
		same(t, after(centre, "pos.a"), []string{"", "", "", ""})
	})
}

func TestWriteThroughADomainIsNotShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		centre := newHub(t)
		for _, domain := range []string{"a", "b"} {
			shop := newNode(t, broker.Options{JetStream: true, Domain: domain}, Options{Remotes: []Remote{centre.remote("")}})
			shop.exporting("$KV.B.>")
			got := shop.listen("$KV.B.>", "")
			centre.publish("$JS."+domain+".API.$KV.B.key", "", "x")
			same(t, got(), "[$KV.B.key x]")
			same(t, shop.SharedUpload(), "")
		}
	})
}
