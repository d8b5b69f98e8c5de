package gateway_test

import (
	"fmt"
	"sync"
	"testing"

	"petiole/internal/nats/broker"
)

func TestIsolationHoldsInTheCluster(t *testing.T) {
	simulate(t, leafNodes, func(t *testing.T, w *world) {
		leafNode := func(at string, isolated bool) *broker.Leaf {
			l := w.nodes[at].acc.NewLeaf(broker.LeafOptions{Kind: &broker.LeafNode{Isolated: isolated}, Send: func(*broker.LeafMsg) {}})
			t.Cleanup(l.Close)
			return l
		}
		watch := func(isolated bool) func() string {
			var mu sync.Mutex
			n := map[string]int{}
			leafNode("a1", isolated).WatchAll(func(in broker.Interest, delta int) {
				mu.Lock()
				defer mu.Unlock()
				n[in.Subject] += delta
			})
			return func() string {
				rest()
				mu.Lock()
				defer mu.Unlock()
				return fmt.Sprint(n["plain"], n["group"], n["session"], n["edge"], n["both"], n["$LDS.x"])
			}
		}
		early, open := watch(true), watch(false)
		far := leafNode("a2", true)
		for _, in := range []broker.Interest{{Subject: "plain"}, {Subject: "group", Queue: "q"}, {Subject: "session", Standby: true}, {Subject: "both"}, {Subject: "$LDS.x"}} {
			_, err := far.SubscribeInterest(in)
			check(t, err)
		}
		w.nodes["a2"].edge("edge")
		own, err := w.nodes["a2"].acc.Handle("both", (*broker.Msg).Decline)
		check(t, err)
		equal(t, open(), "1 1 1 1 2 1", "without isolation")
		equal(t, early(), "0 0 0 0 1 1", "connected before")
		equal(t, watch(true)(), "0 0 0 0 1 1", "connected afterwards")
		own.Close()
		equal(t, early(), "0 0 0 0 0 1", "with only leaves left")
		far.Close()
		equal(t, open(), "0 0 0 1 0 0", "after the leaf node has left")
	})
}
