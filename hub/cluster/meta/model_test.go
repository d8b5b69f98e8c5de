package meta

import (
	"bytes"
	"maps"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"petiole/hub/cluster/multiraft"
	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

var nodeNames = []string{"a", "b", "c", "d", "e"}

func pick[T any](t *rapid.T, label string, of ...T) T { return rapid.SampledFrom(of).Draw(t, label) }

func (d *driver) anyCommand(t *rapid.T) Command {
	node := pick(t, "node", nodeNames...)
	spec := d.spec(pick(t, "stream", "X", "Y", "Z"), pick(t, "replicas", 3, 1, 2, 5))
	cfg, k := &spec.Config, spec.Key()
	cfg.Subjects = []string{pick(t, "subject", cfg.Name, "s.1", "s.*")}
	cfg.MaxBytes = pick[int64](t, "bytes", -1, 10)
	cfg.Placement = pick(t, "placement", nil, &api.Placement{Tags: []string{"t"}}, &api.Placement{Preferred: node})
	cfg.Metadata = pick(t, "metadata", nil, map[string]string{api.MetaGrow: "true"})
	limits := Limits{MaxStore: 70}
	commands := []Command{{Create: &Create{spec, limits, node}}}
	if s := d.State().Stream(k.Account, k.Name); s != nil {
		r, age := pick(t, "replica", s.Replicas...), pick[uint64](t, "age", 0, 0, 1)
		commands = append(commands,
			Command{Update: &Update{k.Account, *cfg, limits, node}},
			Command{Settle: &Settle{k, s.MembersRev - age}},
			Command{Configured: &Configured{StreamID: k, Rev: s.ConfigRev - age, Config: s.Config}},
			Command{RemovePeer: &RemovePeer{k, r.Node}},
			Command{Replace: &Replace{k, r.ID, multiraft.ReplicaID(d.serial<<16) | multiraft.ReplicaID(r.ID.Node())}},
			Command{Recover: &Recover{s.Spec, node, s.Group}},
			Command{OrderRemoval: &Tombstone{Node: r.Node, StreamID: k, UID: s.UID}},
			Command{Delete: &Delete{StreamID: k}})
	}
	for stone := range d.State().Tombstones(node) {
		commands = append(commands, Command{CopyRemoved: stone})
	}
	return pick(t, "command", append(commands,
		Command{Repair: true}, Command{Rebalance: true}, Command{Adopt: &Adopt{spec, node}},
		Command{Admit: d.admission(node, "t")}, Command{Drain: &Drain{node, rapid.Bool().Draw(t, "on")}}, Command{Remove: &Remove{node}},
		Command{Put: []Change{{Key: node, Value: []byte{}}, {Key: k.Name, Value: []byte(node), IfRev: Absent}}})...)
}

func encoded(t *rapid.T, s *State) []byte {
	b, err := s.Encode()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestAnyCommands(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		d := newDriver(t, "a t", "b t", "c", "d")
		twin, ids := NewMachine(d.State(), Version), map[multiraft.ReplicaID]bool{}
		var frozen *State
		var image []byte
		for i := range rapid.IntRange(20, 60).Draw(t, "commands") {
			before := d.State()
			if i%16 == 0 { // now and then, restart the second machine from a snapshot; it must still reach the same state as the first
				frozen, image = before, encoded(t, before)
				s, err := Decode(encoded(t, twin.State()), Version)
				if err != nil {
					t.Fatal(err)
				}
				twin = NewMachine(s, Version)
			}
			offline := rapid.SliceOfN(rapid.SampledFrom(nodeNames), 0, 2).Draw(t, "offline")
			d.view.Online = slices.DeleteFunc(slices.Clone(nodeNames), func(n string) bool { return before.Node(n) == nil || slices.Contains(offline, n) })
			c := d.anyCommand(t)
			res, after := d.do(c), d.State()
			for range 2 { // the second machine applies each command twice, which must have no further effect
				if again, _, err := twin.Apply(after.Index, d.last); err != nil || !reflect.DeepEqual(again, res) {
					t.Fatalf("the twin says %+v and %v, not %+v", again, err, res)
				}
			}
			same := before.streams == after.streams && before.tombstones == after.tombstones && before.values == after.values && slices.Equal(before.Nodes, after.Nodes)
			if (res.Err != nil || res.Stale) && !same || c.Repair && before.NeedsRepair(d.view) == same {
				t.Fatalf("unchanged is %v after %s: %+v", same, d.last, res)
			}
			checkState(t, after)
			checkChange(t, c, before, after, d.changed, ids)
		}
		if !bytes.Equal(encoded(t, twin.State()), encoded(t, d.State())) || !bytes.Equal(encoded(t, frozen), image) {
			t.Fatal("the twin differs, or an old state has changed")
		}
		for i := 0; d.State().NeedsRepair(d.view); i++ {
			if d.do(Command{Repair: true}); i == 3 {
				t.Fatal("repairs do not end")
			}
		}
	})
}

func checkState(t *rapid.T, s *State) {
	for _, n := range s.Nodes {
		if s.Numbered(n.Number()) != n || slices.Contains(s.Removed, n.Identity) {
			t.Fatalf("%+v shares its number, or is removed", n)
		}
	}
	var recount State
	for st := range s.All() {
		recount.count(1, st)
		if n := len(st.Nodes()); n == 0 || n > st.Config.Replicas || st.Group == 0 && len(st.Replicas) != 1 || st.Group != 0 && Family(st.Group) != FamilyOf(st.UID) {
			t.Fatalf("wrong replicas: %+v", st)
		}
		for _, r := range st.Replicas {
			if *st.On(r.Node) != r || r.Leaving && st.Settled || (&step{State: s}).hasTombstone(r.Node, &st.Spec) {
				t.Fatalf("wrong replica on %s: %+v", r.Node, st)
			}
		}
		for other := range s.All() {
			if other != st && subject.AnyOverlap(st.Config.Subjects, other.Config.Subjects) {
				t.Fatalf("%v and %v overlap", st.Key(), other.Key())
			}
		}
	}
	if len(s.Nodes) == 0 || !maps.Equal(maps.Collect(s.loads.All("")), maps.Collect(recount.loads.All(""))) || s.Usage("A") != recount.Usage("A") {
		t.Fatal("no node is left, or the totals are wrong")
	}
}

func checkChange(t *rapid.T, c Command, before, after *State, changed []accounts.StreamID, ids map[multiraft.ReplicaID]bool) {
	for stone := range after.tombstones.Values("") {
		if stone.Rev == after.Rev && c.Delete == nil && (c.Settle == nil || c.Settle.Rev != before.streams.Get(pathOf(c.Settle.StreamID)).MembersRev) {
			t.Fatalf("a tombstone without a deletion or a current report: %+v", stone)
		}
	}
	for old := range before.All() {
		now := after.streams.Get(pathOf(old.Key()))
		if now != old && !slices.Contains(changed, old.Key()) {
			t.Fatalf("the change of %v is not reported", old.Key())
		}
		if now != nil && !slices.Equal(now.Voters(), old.Voters()) && now.MembersRev != after.Rev {
			t.Fatalf("new voters under an old revision: %+v", now)
		}
		for _, r := range old.Replicas {
			if (now == nil || now.On(r.Node) == nil) && !(&step{State: after}).hasTombstone(r.Node, &old.Spec) {
				t.Fatalf("the files of %+v are forgotten", r)
			}
		}
	}
	for now := range after.All() {
		for _, r := range now.Replicas {
			if ids[r.ID] == (r.Born == after.Rev) {
				t.Fatalf("%+v is born twice, or never", r)
			}
			ids[r.ID] = true
		}
	}
}
