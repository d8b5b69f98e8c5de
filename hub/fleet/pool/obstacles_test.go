package pool_test

import (
	"slices"
	"testing"
	"time"

	"petiole/internal/testkit/nodetest"
)

// The edge's node loses only the stream's leader, in one direction or both. The edge moves once.
func TestEdgeLeavesANodeWithoutTheLeader(t *testing.T) {
	for name, cut := range map[string]func(r *rig, own, leader string){
		"both ways":       func(r *rig, own, leader string) { r.net.Partition([]string{own}, []string{leader}) },
		"to the leader":   func(r *rig, own, leader string) { r.net.Cut(own, leader) },
		"from the leader": func(r *rig, own, leader string) { r.net.Cut(leader, own) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, nil, func(t *testing.T, r *rig) {
				first := r.edge("first", 0)
				first.add(1)
				r.drain(first)
				leader := r.Leader("SALES")
				own := slices.IndexFunc(r.Nodes, func(m *nodetest.Member) bool { return m != r.Nodes[leader] && m.Name != m.Node.Cluster.MetaLeader() })
				e := r.edge("shop", own)
				e.add(1)
				r.drain(e)
				cut(r, r.Nodes[own].Name, r.Nodes[leader].Name)
				began := time.Now()
				e.add(1)
				r.drain(e)
				if st := e.Status(); st.Connects != 2 || st.HubName == r.Nodes[own].Name || time.Since(began) > 20*time.Second {
					t.Errorf("after %v: %+v", time.Since(began), st)
				}
				r.net.Heal()
			})
		})
	}
}

// An edge without waiting exports leaves a node that misses another node's clients. A node that is down
// moves no edge.
func TestEdgeLeavesANodeThatMissesClients(t *testing.T) {
	for name, want := range map[string]uint64{"a cut": 2, "a node is gone": 1} {
		t.Run(name, func(t *testing.T) {
			simulate(t, nil, func(t *testing.T, r *rig) {
				first := r.edge("first", 0)
				first.add(1)
				r.drain(first)
				third := slices.IndexFunc(r.Nodes, func(m *nodetest.Member) bool { return m.Name == m.Node.Cluster.MetaLeader() })
				own, far := (third+1)%3, (third+2)%3
				e := r.edge("shop", own)
				e.add(1)
				r.drain(e)
				near := []string{r.Nodes[own].Name}
				if want == 1 {
					near = append(near, r.Nodes[third].Name)
				}
				r.net.Partition(near, []string{r.Nodes[far].Name})
				time.Sleep(time.Minute)
				if st := e.Status(); st.Connects != want || st.Obstacle != "" || want == 2 && st.HubName != r.Nodes[third].Name {
					t.Errorf("want %d connections: %+v", want, st)
				}
				r.net.Heal()
			})
		})
	}
}
