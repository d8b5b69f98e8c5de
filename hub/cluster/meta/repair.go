package meta

import (
	"slices"

	"petiole/internal/nats/access/accounts"
)

// NeedsRepair reports whether the command Repair would change anything. Repair moves replicas off
// draining or leaving nodes, adds missing replicas, and removes the nodes that have left.
func (s *State) NeedsRepair(v View) bool {
	for st := range s.All() {
		if !sameSet(s.repaired(v, st), st.Nodes()) {
			return true
		}
	}
	return slices.ContainsFunc(s.Nodes, func(n *Node) bool { return s.mayRemove(v, n) })
}

func (t *step) repair() {
	for old := range t.All() {
		nodes := t.repaired(t.view, old)
		if sameSet(nodes, old.Nodes()) {
			continue
		}
		s := old.clone()
		if cfg := s.Config; s.Grows && len(nodes) > cfg.Replicas {
			cfg.Replicas = len(nodes)
			t.setConfig(s, &cfg)
		}
		t.assign(s, nodes)
		t.store(s)
	}
	for _, n := range t.Nodes {
		if t.mayRemove(t.view, n) {
			t.expel(n)
		}
	}
}

// repaired returns the nodes on which a stream should have replicas after a repair.
func (s *State) repaired(v View, st *Stream) []string {
	present := st.Nodes()
	if s.Move(st.Key()).Running() {
		return present
	}
	if !slices.ContainsFunc(st.Replicas, func(r Replica) bool { return v.online(r.Node) }) {
		return present // change nothing, because no replica is online that a new one could be copied from
	}
	p := s.mover(v, st)
	nodes := slices.DeleteFunc(st.Nodes(), func(name string) bool { return !s.Node(name).Accepts() })
	want := st.Config.Replicas
	if st.Grows && want < GrownReplicas && len(p.fill(nodes, GrownReplicas)) == GrownReplicas {
		want = GrownReplicas
	}
	nodes = p.fill(nodes, want)
	for _, name := range present { // a draining node keeps the replicas that no other node can take
		if n := s.Node(name); len(nodes) < want && n != nil && n.Draining && !n.Leaving {
			nodes = append(nodes, name)
		}
	}
	if !v.majority(nodes) {
		return present
	}
	return nodes
}

// rebalance moves replicas from one node to another that has at least two fewer, and returns the
// number of moves. It skips streams whose replicas are changing or that have a node offline.
// Unreplicated streams move last, because a move turns them into Raft groups.
func (t *step) rebalance() (moved int) {
	for _, local := range []bool{false, true} {
		for s := range t.All() {
			offline := slices.ContainsFunc(s.Nodes(), func(name string) bool { return !t.view.online(name) })
			if (s.Group == 0) != local || !s.Settled || offline || t.Move(s.Key()).Running() {
				continue
			}
			for t.moveToIdlest(t.streams.Get(pathOf(s.Key()))) {
				moved++
			}
		}
	}
	return moved
}

// moveToIdlest moves one replica of a stream to a node with fewer replicas. It picks the two nodes
// whose numbers of replicas differ most.
func (t *step) moveToIdlest(s *Stream) bool {
	p := t.mover(t.view, s)
	count := func(name string) int { return t.loads.Get(name).streams }
	var best []string
	gain := 1
	for _, from := range except(s.Nodes(), p.rule().Preferred) {
		rest := except(s.Nodes(), from)
		for _, to := range t.Nodes {
			if d := count(from) - count(to.Name); d > gain && !slices.Contains(rest, to.Name) && p.objection(to, rest) == "" {
				best, gain = append(slices.Clip(rest), to.Name), d
			}
		}
	}
	if best != nil {
		t.move(s, best)
	}
	return best != nil
}

// SpreadLeaders returns the leader changes that even out the leaderships across the nodes, given
// the current leaders. Afterwards no stream's leader leads two more streams than any of that
// stream's followers. The exception is a stream's preferred node, which always leads if it can.
func (s *State) SpreadLeaders(v View, leaders map[accounts.StreamID]string) map[accounts.StreamID]string {
	count := map[string]int{}
	for _, name := range leaders {
		count[name]++
	}
	moves := map[accounts.StreamID]string{}
	for again := true; again; {
		again = false
		for st := range s.All() {
			k := st.Key()
			from, moved := moves[k]
			if !moved {
				from = leaders[k]
			}
			able := slices.DeleteFunc(st.Nodes(), func(name string) bool { return !v.online(name) || !s.Node(name).Accepts() })
			if from == "" || !st.Settled || len(able) == 0 {
				continue
			}
			to := slices.MinFunc(able, func(a, b string) int { return count[a] - count[b] })
			if slices.Contains(able, st.Preferred()) {
				to = st.Preferred()
			} else if count[from]-count[to] < 2 {
				continue
			}
			count[from]--
			count[to]++
			moves[k], again = to, again || to != from
			if to == leaders[k] {
				delete(moves, k)
			}
		}
	}
	return moves
}
