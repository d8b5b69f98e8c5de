package leafnode

import (
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/nats/broker"
)

// The edge's hub learns of doubles, whichever of the two hubs has dialed. The one in between has none.
func TestDoublesAcrossAChain(t *testing.T) {
	for _, ownDials := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			middle := newNode(t, broker.Options{}, Options{Listener: &Listener{}, StreamTakes: takesSales})
			own := newNode(t, broker.Options{}, Options{Listener: &Listener{}, StreamTakes: takesSales, Remotes: []Remote{middle.remote("")}})
			if !ownDials {
				own, middle = middle, own
			}
			sales := func(string, []byte) []string { return []string{"SALES"} }
			edge := newNode(t, broker.Options{}, Options{Remotes: []Remote{middle.remote("")}, ExportTargets: sales})
			edge.exporting("pos")
			heard := own.listen("pos", "")
			own.listen("$LDS.hub-of-"+edge.broker.ID(), "")
			edge.publish("pos", "", "x")
			same(t, heard(), "[pos x]")
			same(t, own.StoresTwice(), "SALES")
			same(t, middle.StoresTwice(), "")
		})
	}
}

func TestRingIsRefused(t *testing.T) {
	for size := 1; size <= 4; size++ {
		synctest.Test(t, func(t *testing.T) {
			var ring []*node
			for range size {
				ring = append(ring, newHub(t))
			}
			for i, n := range ring {
				must(t, n.Reload(Options{Listener: &Listener{}, Remotes: []Remote{ring[(i+1)%size].remote("")}}))
				synctest.Wait()
			}
			time.Sleep(10 * time.Second)
			loops, ends := uint64(0), 0
			for _, n := range ring {
				loops, ends = loops+n.Stats().Loops, ends+len(n.Conns())
			}
			if loops == 0 || ends == 2*size {
				t.Fatalf("a ring of %d has %d ends of connections, and was detected %d times", size, ends, loops)
			}
			heard := ring[0].listen("a", "")
			ring[0].publish("a", "", "x")
			same(t, heard(), "[a x]")
		})
	}
}
