package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/access/accounts"
	"petiole/node/ops/admin"
	"petiole/storage"
	"petiole/storage/record"
)

func TestFoundingObstacle(t *testing.T) {
	node := func(name, founders string) contact {
		return contact{name: name, Identity: name, Founders: strings.Fields(founders)}
	}
	a, b := node("a", "a b"), node("b", "a b")
	member, core := b, a
	member.Cluster, core.Identity = "x", ""
	for _, c := range []struct {
		self     string
		contacts []contact
		want     string
	}{
		{"a", []contact{a, b}, ""},
		{"a", []contact{a, b, node("c", "a c")}, ""},
		{"a", []contact{node("a", "a"), b, node("c", "b c")}, ""}, // the routes form a chain, so the nodes list different founders
		{"b", []contact{core, b}, ""},
		{"b", []contact{a, b}, "node a is about to found"},
		{"a", []contact{a}, "founder b is not connected"},
		{"a", []contact{a, member}, "node b belongs to a cluster"},
		{"a", []contact{a, node("b", "a b c")}, "node b takes [a b c]"},
		{"a", []contact{node("a", ""), b, node("c", "a c")}, "nodes: [a, b, c]"},
		{"a", []contact{a, b, node("c", "c d")}, "second cluster"},
	} {
		if got := foundingObstacle(c.self, c.contacts); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s among %v: got %q, want %q", c.self, c.contacts, got, c.want)
		}
	}
}

func TestCheckPeer(t *testing.T) {
	own := nodeInfo{Version: 2, Oldest: 1, Identity: "own", Cluster: "x", Group: multiraft.Meta}
	state := &meta.State{Nodes: []*meta.Node{{Name: "b", Identity: "b1", Replica: 7}}, Removed: []string{"b0"}}
	for _, c := range []struct {
		nodeInfo
		number        multiraft.NodeID
		refusalReason string
	}{
		{nodeInfo{Version: 1, Identity: "b1"}, 7, ""},
		{nodeInfo{Version: 3, Oldest: 2, Identity: "b2", Cluster: "x", Number: 8}, 8, ""},
		{nodeInfo{Version: 2, Identity: "b2", Cluster: "x", Number: 7}, 0, ""},
		{nodeInfo{Version: 2, Identity: "b2", Number: 8}, 0, ""},
		{nodeInfo{Version: 4, Oldest: 3, Identity: "b1"}, 0, "upgrade"},
		{nodeInfo{Version: 2, Identity: "b1", Cluster: "y", Number: 7, Group: 1 << 16}, 0, "another cluster"},
		{nodeInfo{Version: 2, Identity: "b0", Cluster: "x", Number: 6}, 0, "removed"},
		{nodeInfo{Version: 2, Identity: "b0", Cluster: "x", Number: 6, Group: 1 << 16}, 0, "removed"},
		{nodeInfo{Version: 2, Identity: "b0", Cluster: "x", Number: 5}, 5, ""}, // the removed node is still accepted, because it still votes in the meta group
	} {
		number, refusalReason := checkPeer(own, &contact{name: "b", nodeInfo: c.nodeInfo}, state, []multiraft.NodeID{5})
		if number != c.number || !strings.Contains(refusalReason, c.refusalReason) || c.refusalReason == "" && refusalReason != "" {
			t.Errorf("%+v: got %d, %q", c, number, refusalReason)
		}
	}
}

// The function plan obeys the rules that protect data for every combination of its inputs, even an
// impossible one.
func TestPlanIsSafe(t *testing.T) {
	if testing.Short() {
		t.Skip("262,144 cases on one goroutine are slow under the race detector, and show it nothing")
	}
	const id, other = 1<<16 | 7, 2<<16 | 7
	for bits := range 1 << 18 {
		choose := func(n int) int { v := bits % n; bits /= n; return v }
		flip := func() bool { return choose(2) == 1 }
		mine := meta.Replica{Node: []string{"a", "b"}[choose(2)], ID: id, Born: uint64(5 + choose(2)), Leaving: flip()}
		s := &meta.Stream{Group: multiraft.ID(2 * choose(2)), Replicas: []meta.Replica{mine}, Blank: flip(), Settled: flip(), Founders: []multiraft.ReplicaID{id}[:choose(2)]}
		f := &facts{
			me: &meta.Node{Name: "a", Replica: 7, Since: 5}, stream: s,
			kind: kind(choose(4)), uid: [16]byte{byte(choose(2))}, log: multiraft.ID(choose(4)), started: flip(), led: flip(), confirmed: flip(),
		}
		if f.log != 0 {
			f.status = multiraft.Status{Self: []multiraft.ReplicaID{id, other}[choose(2)], Lost: flip(), Serving: flip()}
		}
		ours, ok := f.kind == absent || f.uid == s.UID, true
		a := plan(f)
		switch a {
		case removeCopy, requestRemoval:
			ok = false // nothing may be removed, because the meta state neither orders the removal of this copy nor lists the stream as deleted
		case createLog, recoverLog, joinLog:
			ok = ours && mine.Node == "a" && mine.Born > f.me.Since && f.status.Self != id && (a != joinLog || f.led || f.kind == absent && f.log == 0)
		case recoverSurvivor, recoverRestored:
			ok = false // no automatic recovery is allowed, because the replica is neither part of every majority nor the only one
		case replace, reportUnassigned:
			ok = ours && f.led
		case createLocal:
			ok = f.kind == absent && !s.Settled
		case start:
			ok = ours && f.kind == replicated && f.log == s.Group && f.status.Self == id && !f.status.Lost
		case changeMembers:
			ok = f.confirmed && f.status.Serving
		}
		if !ok {
			t.Fatalf("%s for %+v and %+v", a, f, s)
		}
	}
}

func TestPollsRebuildTheClaims(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		d, heard, seq := newDirectory("a", meta.Version, func() {}), &peerState{leads: map[multiraft.ID]leaderClaim{}}, uint64(0)
		for _, changes := range rapid.SliceOfN(rapid.SampledFrom([]int{0, 1, 2, 7, journalSize + 3}), 1, 4).Draw(t, "bursts") {
			d.claim(9, leaderClaim{Group: multiraft.ID(rapid.IntRange(0, 2).Draw(t, "claim"))})
			for i := range changes {
				d.claim(multiraft.ID(1+i%3), leaderClaim{Group: multiraft.ID(d.seq % 5)})
			}
			if in, _ := d.since(seq); in != nil {
				seq = in.Seq
				d.applyPoll(heard, in)
			}
			if !maps.Equal(heard.leads, d.self.leads) {
				t.Fatalf("heard %v, want %v", heard.leads, d.self.leads)
			}
		}
	})
}

func TestSealFindsDamage(t *testing.T) {
	b := fileFormat.Encode([]byte("content"))
	r := bytes.NewReader(append(slices.Clone(b), 0))
	if got, err := fileFormat.Read(r); err != nil || string(got) != "content" || r.Len() != 1 {
		t.Fatalf("got %q, %v, and %d bytes left", got, err, r.Len())
	}
	for i := range b {
		flipped := slices.Clone(b)
		flipped[i] ^= 1
		for _, bad := range [][]byte{flipped, b[:i]} {
			if _, err := fileFormat.Read(bytes.NewReader(bad)); !errors.Is(err, record.ErrDamaged) {
				t.Errorf("%q: %v", bad, err)
			}
		}
	}
}

// The learner with id 4 is replacing the lost voter 2 on node b. The learner must not count towards
// a majority.
func TestLearnersMakeNoQuorum(t *testing.T) {
	st := multiraft.Status{Last: 9, Members: []multiraft.Member{
		{Replica: 1, Voter: true, Current: true}, {Replica: 2, Voter: true}, {Replica: 3, Voter: true}, {Replica: 4, Current: true},
	}}
	k, replicas := accounts.StreamID{Name: "S"}, []meta.Replica{{Node: "a", ID: 1}, {Node: "b", ID: 4}, {Node: "c", ID: 3}}
	groups := map[multiraft.ID]multiraft.Status{7: st}
	v := survey{state: new(meta.State), reports: map[string]report{}}
	connect := func(node string) {
		v.contacts, v.reports[node] = append(v.contacts, contact{name: node, Identity: node}), report{Groups: groups}
	}
	connect("a")
	connect("b")
	if g := v.describe(k, 7, replicas, 3); g.HasQuorum() || !strings.Contains(v.remedy(k, &g), "hub recover") {
		t.Errorf("one voter and a learner: %+v: %s", g, v.remedy(k, &g))
	}
	connect("c")
	if g := v.describe(k, 7, replicas, 3); !g.HasQuorum() {
		t.Errorf("two voters: %+v", g)
	}
	st.Serving = true
	groups[7], v.leaders = st, map[accounts.StreamID]string{k: "a"}
	if g := v.describe(k, 7, replicas, 3); g.Current() != 1 {
		t.Errorf("%d replicas count as current: %+v", g.Current(), g)
	}
}

// This test fails if commands, or the rules for applying them, are changed without following the
// steps under "Versions" in README.md.
func TestCommandsAndRulesHaveVersions(t *testing.T) {
	for i := range 255 {
		k := command.Kind(i + 1)
		// The commands of the catalog and of an edge's rule occur only in the local log.
		local := k >= command.KindStreamCreate && k < command.ConsumerKinds || k == command.KindReduced
		exists := !local && !errors.Is(command.Unknown(k, ""), storage.ErrFormat)
		if v := commandVersion([]byte{byte(k)}); exists != (v <= meta.Version) {
			t.Errorf("kind %d: exists is %t, and it needs version %d", k, exists, v)
		}
	}
	if stream.RulesCurrent != stream.RulesSixth || stream.DefaultRemovalBatch != 1024 {
		t.Error("replicas of the predecessor apply entries by other rules; a command has to start the new ones")
	}
}

func TestRollbackEvidence(t *testing.T) {
	var r runs
	r.begin(100, 5, true)
	first := r.current().Boot
	r.begin(0, 9, false)
	second := r.current().Boot
	for seen, rolledBack := range map[run]bool{
		{100, 50}:  false, // a boot counter from before the last restore proves no rollback
		{first, 5}: false, {first, 6}: true, {second, 9}: false, {second, 10}: true, {second + 1, 0}: true,
	} {
		if got := r.rollbackEvidence(seen); (got != "") != rolledBack {
			t.Errorf("%+v against %+v: %q", seen, r, got)
		}
	}
	for range maxRuns {
		r.begin(0, 9, false)
	}
	if got := r.rollbackEvidence(run{second, 9}); got != "" || len(r.Own) != maxRuns {
		t.Errorf("a run that is too old to be known: %q, with %d runs", got, len(r.Own))
	}
}

// To the leader, a damaged follower looks like a healthy one that fetches a snapshot. The status
// must blame the disk only if the follower really is damaged.
func TestOnlyDamagePointsToTheDisk(t *testing.T) {
	s := &meta.Stream{Group: 1, Replicas: []meta.Replica{{Node: "a", ID: 1}, {Node: "b", ID: 2}}}
	s.Config.Name, s.Config.Replicas = "S", 2
	lead := multiraft.Status{Serving: true, Members: []multiraft.Member{{Replica: 1, Voter: true, Current: true}, {Replica: 2, Voter: true, Damaged: true}}}
	for _, c := range []struct {
		own  multiraft.Status
		want string
	}{
		{multiraft.Status{}, "behind []"},
		{multiraft.Status{Behind: lagPatience}, "on node b stays behind"},
		{multiraft.Status{Behind: lagPatience, Copy: multiraft.Progress{Done: 1, Total: 4}}, "has copied 25%"},
		{multiraft.Status{SnapshotError: "no space"}, "on node b cannot be copied: no space"},
		{multiraft.Status{Damaged: true, Cause: "bad page"}, "copied again: bad page; check that disk"},
		{multiraft.Status{Lost: true, Restored: true, Cause: "restored"}, "is lost, and is copied again: restored replica_missing}"},
	} {
		v := survey{state: new(meta.State), leaders: map[accounts.StreamID]string{s.Key(): "a"}, reports: map[string]report{}}
		for node, st := range map[string]multiraft.Status{"a": lead, "b": c.own} {
			v.contacts = append(v.contacts, contact{name: node, Identity: node})
			v.reports[node] = report{Groups: map[multiraft.ID]multiraft.Status{meta.FamilyOf(s.UID): st}}
		}
		state := v.describeStream(s).Replicas[1].State
		if got := fmt.Sprintf("%s %v", state, admin.TroublesOf(v.found)); !strings.Contains(got, c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
