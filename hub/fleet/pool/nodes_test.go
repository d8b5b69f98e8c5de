package pool_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/auth"
	"petiole/sync/link"
)

// crowd starts n edges at the first node.
func (r *rig) crowd(n int) (all []*edge) {
	for i := range n {
		all = append(all, r.edge(fmt.Sprint("shop-", i), 0))
		all[i].add(3)
	}
	r.drain(all...)
	return all
}

func (r *rig) loads() (n [3]int) {
	for i, h := range r.hubs {
		n[i] = h.Hub.Links()
	}
	return n
}

func TestEdgesSpread(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		all := r.crowd(6)
		r.Await("even loads", func() bool {
			all[0].add(1)
			time.Sleep(time.Second)
			return r.loads() == [3]int{2, 2, 2}
		})
		r.verify(all...)
	})
}

// A small imbalance in the nodes' numbers of edges stays until the operator runs a rebalance.
func TestRebalanceEdges(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		all := r.crowd(3)
		if time.Sleep(20 * time.Second); r.loads() != [3]int{3, 0, 0} {
			t.Errorf("loads %v", r.loads())
		}
		for _, want := range []int{2, 0} {
			if moved, left := r.Nodes[1].Node.Edges.Rebalance(t.Context()); moved != want || left != 0 || r.loads() != [3]int{1, 1, 1} {
				t.Errorf("%d moved, want %d; %d left, loads %v", moved, want, left, r.loads())
			}
		}
		r.verify(all...)
	})
}

// Each node reports the other nodes' problems, the edges that they refuse, and the edges that count
// against a limit.
func TestNodesKnowEachOther(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		r.unlisten(1)
		r.Nodes[1].Node.Edges.SetDescribe(func() fleet.Node { return fleet.Node{Trouble: "its disk is full"} })
		r.edge("stranger", 2, func(o *link.EdgeOptions) { o.Config.Auth = auth.Login{} })
		r.edge("shop", 2)
		troubles := func() map[string]string {
			all := map[string]string{}
			node := r.Nodes[0].Node
			for _, n := range node.Edges.Peers(new(node.Mesh.Status())) {
				if !n.Well {
					all[n.Name] = n.Trouble
				}
			}
			return all
		}
		r.Await("the trouble and the stranger", func() bool {
			refused := r.hubs[0].RefusedEdges()
			return troubles()[r.Nodes[1].Name] == "its disk is full" && len(refused) > 0 && refused[0].Name == "stranger"
		})
		for age, want := range map[time.Duration]int{0: 1, time.Hour: 0} {
			if n := r.Nodes[0].Node.Edges.CountOlder(link.Seniority{Age: age}); n != want {
				t.Errorf("%d edges are older than %v", n, age)
			}
		}
		r.kill(2)
		r.Await("the dead node by its name", func() bool {
			all := troubles()
			return len(all) == 2 && strings.Contains(all[r.Nodes[2].Name], "not connected")
		})
	})
}
