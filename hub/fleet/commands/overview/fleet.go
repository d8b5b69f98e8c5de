package overview

import (
	"maps"
	"slices"
	"time"

	"petiole/hub/fleet/change"
	"petiole/hub/fleet/registry"
	"petiole/hub/fleet/tracker"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// Report returns the edges of this cluster.
func (b *Builder) Report() fleet.Report {
	r := b.Scope.Report()
	r.Hub.Streams = tracker.Streams(r.Edges, b.Scope.Measure)
	tracker.MarkStale(r.Edges, b.Scope.Outlines)
	r.RiskyChanges = change.Conditions(b.Impact.Alarming(&r))
	if laggards := b.Registry.Laggards(); len(laggards) > 0 {
		r.RiskyChanges = append(r.RiskyChanges, change.Skipped(laggards, change.ReportsByKey(r.Edges), b.Registry.Secrets())...)
	}
	r.RiskyChanges = slices.Concat(r.RiskyChanges, change.Unrestricted(b.Registry.Groups()), b.distrust(&r))
	b.applyPlans(&r)
	r.Secrets = slices.Sorted(maps.Keys(b.Registry.Secrets()))
	b.addRollout(&r)
	strays, forgotten := b.Registry.Strays()
	departed := departures(b.Registry.Departures())
	b.addStrays(&r, slices.DeleteFunc(strays, departed.explains))
	refused := slices.DeleteFunc(b.Scope.RefusedEdges(), func(edge fleet.Edge) bool { return slices.Contains(forgotten, edge.ID) })
	addRefused(&r, b.markRevoked(refused))
	departed.drop(&r)
	for _, i := range b.Registry.Unused() {
		r.Invitations = append(r.Invitations, fleet.Invitation{Name: i.Name, Account: i.Account, Made: i.Made, Expires: i.Expires})
	}
	if !slices.ContainsFunc(r.Edges, func(e fleet.Edge) bool { return e.Revoked.IsZero() }) {
		groupOf := registry.GroupFinder(b.Registry.Fleet())
		r.ExampleHasGroup = groupOf(fleet.ExampleEdge) >= 0
	}
	return r
}

// markRevoked marks the refused devices that were revoked or replaced, and gives them the names that
// the registry knows.
func (b *Builder) markRevoked(refused []fleet.Edge) []fleet.Edge {
	for i := range refused {
		if name, since := b.Registry.Revoked(refused[i].ID); name != "" {
			refused[i].Name, refused[i].Revoked = name, since
		}
	}
	return refused
}

// maxStrangers is the maximum number of listed edges that the hub has refused and that have never
// connected successfully. The list needs a limit because anyone who can reach the hub can add to
// it.
const maxStrangers = 100

// addRefused adds to the report the edges that the hub has refused and that have never connected
// successfully. An example is an edge that joined after a backup, if the hub was then restored from
// that backup. Such edges are unauthenticated, so the hub does not store them.
func addRefused(r *fleet.Report, refused []fleet.Edge) {
	listed, named := map[string]bool{}, map[string]bool{}
	for i := range r.Edges {
		listed[r.Edges[i].ID], named[r.Edges[i].Name] = true, true
	}
	slices.SortFunc(refused, func(a, b fleet.Edge) int { return a.Seen.Compare(b.Seen) })
	most := len(r.Edges) + maxStrangers
	for _, e := range refused {
		if named[e.Name] && !e.Revoked.IsZero() {
			e.Name += " (revoked)"
		} else if named[e.Name] { // a refused edge must not affect the health check or the metrics of the known edge with the same name
			e.Name += " (refused)"
		}
		switch e.Stranger = true; {
		case listed[e.ID]:
		case len(r.Edges) < most:
			r.Edges = append(r.Edges, e)
		default:
			r.MoreStrangers++
		}
		listed[e.ID] = true
	}
}

// distrustFor is longer than an edge's pause between two dials.
const distrustFor = 15 * time.Minute

// distrust notices a hub that has lost its store. Such a hub has a new certificate, and misses no edge.
func (b *Builder) distrust(r *fleet.Report) (list health.List) {
	if len(r.Edges) == 0 && time.Since(b.Link.LastDistrusted()) < distrustFor {
		list.Add(health.HubDistrusted.New("Check that the hub has its own store directory, and mount or restore that: it knows no edge, and edges that dial reject its certificate. If the hub is new, invite those edges."))
	}
	return list
}

// applyPlans marks the edges that have not yet responded to the latest version of their plan. At those that run it,
// it marks the clients whose logins have ended.
func (b *Builder) applyPlans(r *fleet.Report) {
	for i := range r.Edges {
		edge := &r.Edges[i]
		switch d, err := b.Registry.Device(edge.Name); {
		case err != nil || d.Key != edge.ID || edge.Plan == nil:
		case edge.Plan.ID != d.Hash():
			edge.Plan = &plan.Status{ID: d.Hash(), State: plan.Pending}
		case edge.Plan.State == plan.Applied:
			refused := func(user string) bool {
				return slices.ContainsFunc(edge.Plan.Refused, func(r plan.Refusal) bool { return r.Entry == "user "+user })
			}
			edge.Logins = edge.Logins.Under(d.Name, b.Registry.Clients(&d), b.Registry.Secrets(), refused)
		}
	}
}

// addRollout adds the rollout's progress to a report. The report has more readers than the edges' logs,
// so its reasons lose their details.
func (b *Builder) addRollout(r *fleet.Report) {
	r.Rollout = b.Rollout(r.Edges)
	for i := range r.Edges {
		r.Edges[i].Upgrade = r.Edges[i].Upgrade.WithoutDetail()
	}
	if r.Rollout != nil {
		r.Rollout.DropDetails()
	}
}
