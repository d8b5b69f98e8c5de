package change

import (
	"slices"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/base/subject"
	"petiole/internal/fleet"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
)

// An edge acknowledges an MQTT message that no export takes, because it may be meant to stay there. It is probably
// meant for the hub if other edges send the same user's subjects there. This file finds such users.

// uplink is what an edge sends to the hub.
type uplink struct {
	sets    []subject.Set
	unknown bool // it may also send subjects that the hub does not know, as those of an exported stream
}

// uplinkOf returns the uplink of a plan, and of the edge's own file. report may be nil.
func uplinkOf(r *registry.Rights, report *fleet.Edge) uplink {
	up := uplink{unknown: len(r.Extra.Publish.Allow) > 0}
	for _, x := range r.Exports {
		up.sets = append(up.sets, x.Set())
		up.unknown = up.unknown || x.Stream != "" && !r.SendsReceipts(x)
	}
	for _, l := range r.Live {
		if l.IsUp() {
			up.sets = append(up.sets, subject.SetOf(l.Up))
		}
	}
	for i := 0; report != nil && i < len(report.Exports); i++ {
		if x := &report.Exports[i]; !x.Retired && !r.Fills(x.Target()) {
			up.sets = append(up.sets, subject.Captured(x.Subjects, x.Except))
			up.unknown = up.unknown || len(x.Subjects) == 0
		}
	}
	return up
}

// takes reports whether all subjects of a pattern are known to reach the hub, but for those that `except` picks out.
func (up uplink) takes(pattern string) bool {
	return slices.ContainsFunc(up.sets, func(s subject.Set) bool { return s.Names(pattern) })
}

// isNarrow reports whether a right to publish tells what its client sends.
func isNarrow(pattern string) bool {
	return !subject.LeadingWildcard(pattern) && !subject.Internal(pattern)
}

// userOf names a planned user among the edges of one account.
type userOf struct{ account, name string }

// routes has the patterns of each user that reach the hub from some edge.
type routes map[userOf]map[string]bool

func (all routes) add(r *registry.Rights) {
	up := uplinkOf(r, nil)
	for _, user := range r.Clients.All() {
		key, rights := userOf{r.Account, user.Name}, user.Publishes()
		if all[key] == nil {
			all[key] = map[string]bool{}
		}
		for _, set := range up.sets {
			for _, s := range subject.Intersection(rights, set.Subjects) {
				if set.Names(s) {
					all[key][s] = true
				}
			}
		}
	}
}

// suppose adds the narrow rights at an edge that sends subjects which the hub does not know.
func (all routes) suppose(r *registry.Rights) {
	if !uplinkOf(r, nil).unknown {
		return
	}
	for _, user := range r.Clients.All() {
		for _, pattern := range user.Publishes() {
			if isNarrow(pattern) {
				all[userOf{r.Account, user.Name}][pattern] = true
			}
		}
	}
}

// missing returns the sorted parts of a user's pattern that reach the hub from elsewhere, but not through up.
func (all routes) missing(u *registry.Updated, user, pattern string, up uplink) (parts []string) {
	for route := range all[userOf{u.Account, user}] {
		s := registry.ExpandVerbatim(route, u.Word())
		if subject.Overlaps(s, pattern) && !up.takes(subject.Intersect(s, pattern)) {
			parts = append(parts, subject.Intersect(s, pattern))
		}
	}
	slices.Sort(parts)
	return slices.Compact(parts)
}

// edgeRoutes returns the routes of the edges before the change.
func (j *judge) edgeRoutes() routes {
	all := routes{}
	for i := range j.Targets {
		all.add(&j.Targets[i].Rights)
		all.suppose(&j.Targets[i].Rights)
	}
	return all
}

// groupRoutes returns the routes of the groups after the change. They may have placeholders.
func (j *judge) groupRoutes() routes {
	all, groups := routes{}, j.NextGroups
	if groups == nil { // an invitation changes none
		groups = j.Groups
	}
	for i := range groups {
		all.add(&groups[i].Rights)
	}
	return all
}

// staying returns the parts of a user's pattern that may stay at the edge, but may reach the hub from elsewhere.
// The hub knows neither the users nor the exports of a site's edges, so each new user may come from there.
func (j *judge) staying(u *registry.Updated, user, pattern string, up uplink) []string {
	_, known := j.ofEdges()[userOf{u.Account, user}]
	fromBelow := !known && j.tiered[u.Account]
	if fromBelow && !up.unknown && isNarrow(pattern) && !up.takes(pattern) {
		return []string{pattern}
	}
	return j.ofEdges().missing(u, user, pattern, up)
}

// arriving judges the rights to publish that a joined edge gains.
func (j *judge) arriving(u *registry.Updated) []registry.RiskyChange {
	if !u.Changed || u.Key == "" || j.Undoes != nil {
		return nil
	}
	had := map[string][]string{}
	for _, user := range u.Before.Clients.All() {
		had[user.Name] = user.Publishes()
	}
	up := uplinkOf(&u.Rights, j.Reports[u.Key])
	var stranded []string
	for _, user := range u.Clients.All() {
		for _, pattern := range user.Publishes() {
			if !subject.Within(pattern, had[user.Name]) {
				stranded = append(stranded, j.staying(u, user.Name, pattern, up)...)
			}
		}
	}
	return j.strandedRiskyChange(u, stranded)
}

// absent returns a doubt about the users that have no client at the edge yet, and some of whose messages would stay
// there. A machine may move between two groups that have its user, without a change of plans. Each new edge
// would have this doubt, so it needs a narrow right and a known route.
func (j *judge) absent(u *registry.Updated) []registry.RiskyChange {
	report := j.Reports[u.Key]
	up, before := uplinkOf(&u.Rights, report), uplinkOf(&u.Before, nil)
	var stranded []string
	for _, user := range u.Clients.All() {
		for _, pattern := range user.Publishes() {
			if !up.unknown && isNarrow(pattern) && !hasClient(report, user.Name) {
				stranded = append(stranded, j.ofGroups().missing(u, user.Name, pattern, up)...)
			}
		}
	}
	return j.strandedRiskyChange(u, slices.DeleteFunc(stranded, before.takes)) // an ended export is a risky change of its own
}

// strandedRiskyChange returns at most one risky change, so that many users cannot displace an edge's other risky changes.
func (j *judge) strandedRiskyChange(u *registry.Updated, patterns []string) []registry.RiskyChange {
	if len(patterns) == 0 {
		return nil
	}
	slices.Sort(patterns)
	return []registry.RiskyChange{j.riskyChange(health.ExportMissing, u, plan.Export{Subjects: slices.Compact(patterns)})}
}

// stillStranded reports whether a risky change of [judge.absent] lasts, and returns those of its patterns whose users have
// clients. report may be nil.
func stillStranded(h *registry.RiskyChange, t *registry.Target, report *fleet.Edge) (lasts bool, used []string) {
	up := uplinkOf(&t.Rights, report)
	for _, user := range t.Clients.All() {
		rights := user.Publishes()
		fixed := func(pattern string) bool { return up.takes(pattern) || !subject.AnyOverlap(rights, []string{pattern}) }
		listed := slices.DeleteFunc(slices.Clone(h.Export.Subjects), fixed)
		if len(listed) == 0 || up.unknown {
			continue
		}
		lasts = true
		if hasClient(report, user.Name) {
			used = append(used, listed...)
		}
	}
	slices.Sort(used)
	return lasts, slices.Compact(used)
}

// hasClient reports whether a client has lately logged in at the edge as that user. e may be nil.
func hasClient(e *fleet.Edge, user string) bool {
	return e != nil && e.Logins != nil && slices.ContainsFunc(e.Logins.Uses, func(u logins.Use) bool { return u.User == user })
}
