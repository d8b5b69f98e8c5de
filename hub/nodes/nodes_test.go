package nodes

import (
	"fmt"
	"strings"
	"testing"

	"petiole/hub/cluster"
	"petiole/node"
	"petiole/node/ops/admin"
)

func TestJudgeReplicas(t *testing.T) {
	for _, tc := range []struct {
		problem string
		exit    int
		change  func(*admin.Group, []cluster.Digest)
	}{
		{"", 0, func(*admin.Group, []cluster.Digest) {}},
		{"nodes a and c differ at index 9", 2, func(_ *admin.Group, d []cluster.Digest) { d[2].Sum[31] = 1 }},
		{"nodes b and c differ", 2, func(g *admin.Group, d []cluster.Digest) { g.Leader, d[0].Index, d[2].Sum[0] = "", 8, 1 }},
		{"changed during", 1, func(_ *admin.Group, d []cluster.Digest) { d[1].Index, d[1].Sum[0] = 8, 1 }},
		{"node c is lost", 1, func(g *admin.Group, d []cluster.Digest) {
			d[1].Index, d[1].Sum[0], g.Replicas[2].State = 8, 1, admin.ReplicaLost
		}},
		{"no leader", 1, func(g *admin.Group, _ []cluster.Digest) { g.Leader = "" }},
		{"2 of 3", 1, func(g *admin.Group, _ []cluster.Digest) { g.Replicas = g.Replicas[:2] }},
		{"node b has diverged", 2, func(g *admin.Group, _ []cluster.Digest) { g.Replicas[1].State = admin.ReplicaDiverged }},
		{"node b is lost", 1, func(g *admin.Group, _ []cluster.Digest) { g.Replicas[1].State = admin.ReplicaLost }},
		{"does not vote", 1, func(g *admin.Group, _ []cluster.Digest) { g.Replicas[1].Learner = true }},
		{"node c has sent no digest", 1, func(_ *admin.Group, d []cluster.Digest) { d[2].Node = "x" }},
	} {
		g := &admin.Group{Name: "S", Leader: "a", Wanted: 3}
		var digests []cluster.Digest
		for _, node := range []string{"a", "b", "c"} {
			g.Replicas = append(g.Replicas, admin.Replica{Node: node, State: admin.ReplicaCurrent})
			digests = append(digests, cluster.Digest{Node: node, Index: 9})
		}
		tc.change(g, digests)
		v, problem := judge(g, digests)
		if exit := node.ExitCode(WorstVerdict([]Comparison{{Verdict: v}, {Verdict: Equal}})); exit != tc.exit || !strings.Contains(problem, tc.problem) {
			t.Errorf("exit code %d, %q; want %d, %q", exit, problem, tc.exit, tc.problem)
		}
	}
}

// In `hub verify`, a stream whose replicas could not be compared because it kept changing (verdict
// "busy") is not a fault. Nor does it hide the fault of another stream.
func TestWorstVerdict(t *testing.T) {
	for other, want := range map[Verdict]string{Equal: "no sign of damage", Unproven: "missing or behind", Different: "replicas differ"} {
		if err := WorstVerdict([]Comparison{{Verdict: Busy}, {Verdict: other}, {Verdict: Busy}}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("busy and %s: %v", other, err)
		}
	}
}

func TestPlanRecovery(t *testing.T) {
	g := &admin.Group{Name: "S", Replicas: []admin.Replica{
		{Node: "a", State: admin.ReplicaBehind, Index: 5},
		{Node: "b", State: admin.ReplicaLost, Index: 7},
		{Node: "c", State: admin.ReplicaOffline},
	}}
	if !stranded(g) {
		t.Error("one voter of three counts as a majority")
	}
	const elsewhere = "node b has a newer replica; run the command there"
	for node, want := range map[string]Recovery{
		"a": {Label: "S", Index: 5, Problem: elsewhere}, "b": {Label: "S", Index: 7}, "d": {Label: "S", Problem: elsewhere},
	} {
		if got := planRecovery(g, node); got != want {
			t.Errorf("on %s: %+v, want %+v", node, got, want)
		}
	}
	if g.Replicas[1].State = admin.ReplicaBehind; stranded(g) {
		t.Error("a group would be recovered in the middle of an election")
	}
	g.Replicas[0] = admin.Replica{Node: "a", State: admin.ReplicaDamaged, Index: 7}
	if a, b := planRecovery(g, "a"), planRecovery(g, "b"); !strings.Contains(a.Problem, "node b has an undamaged") || b.Problem != "" {
		t.Errorf("on the damaged node: %+v; on the sound one: %+v", a, b)
	}
	g.Replicas[1] = admin.Replica{Node: "b", State: admin.ReplicaDamaged, Index: 900}
	if a, b := planRecovery(g, "a"), planRecovery(g, "b"); !strings.Contains(a.Problem, "node b has a newer") || b.Problem != "" {
		t.Errorf("both are damaged; on the older: %+v; on the newer: %+v", a, b)
	}
	g.Replicas[2] = admin.Replica{Node: "c", State: admin.ReplicaBehind, Silent: true}
	for _, g.Name = range []string{"S", ""} {
		if r := planRecovery(g, "b"); !strings.Contains(r.Problem, "node c is connected but has not answered") {
			t.Errorf("beside a silent node: %+v", r)
		}
	}
}

// A drained node is ready to stop only if, for each stream, the up-to-date replicas on other nodes
// form a majority, and the leader is on another node.
func TestDrainReport(t *testing.T) {
	r := DrainReport{Node: "a"}
	add := func(name, leader string, third admin.ReplicaState, settled bool) {
		r.add(&admin.Group{Name: name, Leader: leader, Replicas: []admin.Replica{
			{Node: "a", State: admin.ReplicaCurrent}, {Node: "b", State: admin.ReplicaCurrent}, {Node: "c", State: third},
		}}, settled)
	}
	add("", "a", admin.ReplicaCurrent, true)
	add("KEPT", "b", admin.ReplicaCurrent, true)
	add("LED", "a", admin.ReplicaCurrent, true)
	add("BEHIND", "b", admin.ReplicaBehind, true)
	add("MOVES", "b", admin.ReplicaCurrent, false)
	add("SHORT", "b", admin.ReplicaOffline, true)
	if got := fmt.Sprintf("%+v", r); got != "{Node:a Moving:[LED BEHIND MOVES] Kept:[KEPT] Needed:[SHORT]}" {
		t.Error(got)
	}
}
