package pool_test

import (
	"flag"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/sync/link"
	"petiole/sync/plans"
	"petiole/sync/session"
)

var plannedEdges = flag.Int("planned-edges", 3, "number of edges in TestPlanReachesAllNodes")

// follower plays the edge's part when the hub sends it a plan (its configuration). It responds to
// every plan with the same state.
type follower struct {
	plans.Edge
	state  plan.State
	offers atomic.Int32
}

func (f *follower) option(o *link.EdgeOptions) {
	o.Services = append(o.Services, func(s *session.Session) {
		f.Attach(s, func(data []byte) {
			f.offers.Add(1)
			text, _ := plan.Unpack(data)
			f.SetStatus(plan.Status{ID: plan.HashOf(text), State: f.state, Reason: "\x1b[2J"})
		})
	})
}

// addLive adds a live (forwarded) subject to the plans of all edges, through the given node.
func (r *rig) addLive(node int, subject string) {
	edit := registry.Edit{Entries: registry.Rights{Plan: plan.Plan{Live: []plan.Live{{Up: subject}}}}}
	must(r.tracker(node).Update(registry.Update{Pattern: "*", Edit: func(t registry.Target) (registry.Rights, error) { return edit.Apply(t.Name, t.Rights) }}))
}

// responses returns how many connected edges have responded to their current plan with the given
// state.
func (r *rig) responses(state plan.State) (n int) {
	for _, h := range r.hubs {
		for _, e := range h.Hub.Fleet(time.Now()) {
			d := must(r.tracker(0).Device(e.Name))
			if e.Plan.State == state && e.Plan.ID == d.Hash() {
				n++
			}
		}
	}
	return n
}

func TestPlanReachesAllNodes(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		followers := make([]follower, *plannedEdges)
		for i := range followers {
			name := fmt.Sprint("store-", i)
			followers[i].state = plan.Applied
			r.edge(name, i%len(r.hubs), join(r.tracker(0), must(r.tracker(0).Invite(invitation(name)))[0]), followers[i].option)
		}
		r.Await("all have their first plan", func() bool { return r.responses(plan.Applied) == len(followers) })
		began := time.Now()
		r.addLive(1, "alarm.>")
		r.Await("all have the change", func() bool { return followers[0].offers.Load() == 2 && r.responses(plan.Applied) == len(followers) })
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("the change took %v", took)
		}
		for i := range followers {
			if n := followers[i].offers.Load(); n != 2 {
				t.Errorf("edge %d got %d plans, want 2", i, n)
			}
		}
	})
}

// The hub sends a plan (an edge's configuration) once, even if the edge refuses it. An edge that
// reconnects gets its plan only if it has missed a change. An edge that does not support plans
// stays connected.
func TestPlanIsSentOnce(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		made := must(r.tracker(0).Invite(invitation("new"), invitation("old")))
		f, device := &follower{state: plan.Refused}, join(r.tracker(0), made[0])
		old := r.edge("old", 0, join(r.tracker(0), made[1]))
		visit := func(node int, offers int32, other plan.State) {
			t.Helper()
			e := r.edge("new", node, device, f.option)
			r.Await("both respond", func() bool { return r.responses(plan.Refused) == 1 && r.responses(other) == 1 })
			r.hubs[node].Hub.Review()
			time.Sleep(time.Second)
			if got := r.hubs[node].Hub.Fleet(time.Now())[0].Plan.Reason; f.offers.Load() != offers || got != "?[2J" {
				t.Errorf("%d plans, want %d; reason %q", f.offers.Load(), offers, got)
			}
			r.check(e.Close())
			time.Sleep(time.Second)
		}
		visit(1, 1, plan.Applied)
		visit(2, 1, plan.Applied)
		r.addLive(0, "alarm.>")
		visit(1, 2, plan.TooNew)
		old.add(1)
		if r.drain(old); old.Status().Connects != 1 {
			t.Errorf("the edge without plans has connected %d times", old.Status().Connects)
		}
	})
}
