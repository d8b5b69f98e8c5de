package change

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
)

// Unready says why a change might lose an edge's unsent messages, or lock its clients out.
type Unready struct {
	Cause string
	Loss  string // what follows from --force
	Until string // when the edge is ready
}

// CheckReady returns nil if a joined edge can take its next plan without a loss. running is the edge's
// entry in [OfflinePlans.Known]. It and report may be nil.
func CheckReady(before, next *plan.Plan, report *fleet.Edge, running *plan.Plan, secrets logins.Secrets) *Unready {
	a, b := checkBacklog(before, next, report, running), checkLogins(before, next, report, running, secrets)
	if a == nil || b == nil {
		return cmp.Or(a, b)
	}
	return &Unready{a.Cause + "; also, " + b.Cause, a.Loss + ", and " + b.Loss, a.Until + ", and " + b.Until} // --force accepts both
}

func checkBacklog(before, next *plan.Plan, report *fleet.Edge, running *plan.Plan) *Unready {
	const until = "it is linked and has no backlog"
	for _, x := range next.Exports {
		if !endsChanges(before, x) || running != nil && !endsChanges(running, x) {
			continue
		}
		why := backlog(report, x)
		if why == "" && report.Plan != nil && report.Plan.Asks {
			why = "it selects changes until its owner accepts the plan"
		}
		if why != "" {
			return &Unready{fmt.Sprintf("the hub would reject the unsent changes of the export %q, and %s", x, why), "they count as lost", until}
		}
	}
	ended := func(p *plan.Plan) []plan.Export {
		return registry.Ended(plan.WithUnreduced(p.Exports), plan.WithUnreduced(next.Exports))
	}
	for _, x := range ended(before) {
		related := func(y plan.Export) bool { return y.To == x.To || overlap(y, x) }
		if running != nil && !slices.ContainsFunc(ended(running), related) {
			continue
		}
		if why := backlog(report, x); why != "" {
			return &Unready{fmt.Sprintf("the export %q would end or lose subjects, but %s", x, why), "the hub may not get those messages", until}
		}
	}
	return nil
}

// OfflinePlans remembers the plans with which edges went offline. It stores nothing on purpose: after a crash or a
// restore, the hub's records may lack a link on which an edge got another plan. It is safe for concurrent use.
type OfflinePlans struct {
	mu    sync.Mutex
	byKey map[string]offlinePlan
}

type offlinePlan struct {
	plan      *plan.Plan
	connected time.Time // identifies the edge's last link
}

// Known returns the plans that offline edges surely run, by device key. Call it before each change of plans.
// In a cluster, starts says since when each node that responds has accepted edges.
func (o *OfflinePlans) Known(r *fleet.Report, starts map[string]time.Time, targets []registry.Target) map[string]*plan.Plan {
	o.mu.Lock()
	defer o.mu.Unlock()
	reports, kept, known := ReportsByKey(r.Edges), map[string]offlinePlan{}, map[string]*plan.Plan{}
	for i := range targets {
		t, e := &targets[i], reports[targets[i].Key]
		if e == nil || e.Online {
			continue
		}
		last, ok := o.byKey[t.Key]
		if !ok || !last.connected.Equal(e.Connected) {
			if e.Plan == nil || e.Plan.State != plan.Applied || e.Plan.ID != t.Hash() {
				continue
			}
			last = offlinePlan{t.Clone(), e.Connected}
		}
		kept[t.Key] = last
		if watchedSince(&r.Hub, starts, e.Connected) {
			known[t.Key] = last.plan
		}
	}
	o.byKey = kept
	return known
}

// watchedSince reports whether the hub knows of every link since t.
func watchedSince(h *fleet.Hub, starts map[string]time.Time, t time.Time) bool {
	missed := func(n fleet.Node) bool { return starts[n.Name].IsZero() || t.Before(starts[n.Name]) }
	return !t.Before(h.Started) && (len(h.Nodes) <= 1 || !slices.ContainsFunc(h.Nodes, missed))
}
