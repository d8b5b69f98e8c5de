package hub

import (
	"slices"
	"time"

	"petiole/hub/change"
	"petiole/hub/edges"
	"petiole/internal/fleet"
	"petiole/internal/health"
)

// Fleet is [app.Link.Fleet].
func (e edgeServer) Fleet() fleet.Report {
	r := e.scope.Report()
	r.Hub.Streams = edges.Streams(r.Edges, e.scope.Measure)
	edges.MarkStale(r.Edges, e.scope.Outlines)
	r.Harms = change.Conditions(e.alarmingHarms(&r))
	if laggards := e.invited.Laggards(); len(laggards) > 0 {
		r.Harms = append(r.Harms, change.Skipped(laggards, reportsByKey(r.Edges))...)
	}
	r.Harms = append(r.Harms, e.distrust(&r)...)
	e.markPending(&r)
	e.addRollout(&r)
	strays, forgotten := e.invited.Strays()
	departed := e.departures()
	e.addStrays(&r, slices.DeleteFunc(strays, departed.explains))
	refused := slices.DeleteFunc(e.scope.RefusedEdges(), func(edge fleet.Edge) bool { return slices.Contains(forgotten, edge.ID) })
	addRefused(&r, e.markRevoked(refused))
	departed.drop(&r)
	for _, i := range e.invited.Unused() {
		r.Invitations = append(r.Invitations, fleet.Invitation{Name: i.Name, Account: i.Account, Made: i.Made, Expires: i.Expires})
	}
	return r
}

// markRevoked marks the refused devices that were revoked or replaced, and gives them the names that
// the registry knows.
func (e edgeServer) markRevoked(refused []fleet.Edge) []fleet.Edge {
	for i := range refused {
		if name, since := e.invited.Revoked(refused[i].ID); name != "" {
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
func (e edgeServer) distrust(r *fleet.Report) (list health.List) {
	if len(r.Edges) == 0 && time.Since(e.LastDistrusted()) < distrustFor {
		list.Add(health.HubDistrusted.New("Check that the hub has its own store directory, and mount or restore that: it knows no edge, and edges that dial reject its certificate. If the hub is new, invite those edges."))
	}
	return list
}
