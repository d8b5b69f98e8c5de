package planning

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"petiole/hub/fleet/change"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/hours"
	"petiole/internal/fleet/plan"
	"petiole/node"
)

func checkHours(entries []hours.Entry) error {
	if err := registry.CheckHours(entries); err != nil {
		return node.Exit(node.ExitConfig, err)
	}
	return nil
}

// hoursChanges says how a change of the list `hours` affects each edge and open invitation.
func hoursChanges(p *registry.Proposal) []change.Summary {
	before, next := describeHours(p.Hours), describeHours(p.NextHours)
	var list []change.Summary
	for i, t := range p.Targets {
		isReplacement := i > 0 && p.Targets[i-1].Name == t.Name
		if lines := plan.Changes(before(t.Name), next(t.Name)); len(lines) > 0 && !isReplacement {
			list = append(list, change.Summary{Edges: []string{t.Name}, Lines: lines})
		}
	}
	if len(list) == 0 {
		return nil
	}
	return change.Summarise(list)
}

// closesFrom returns from when the changes of [hoursChanges] sign for time, or zero.
func closesFrom(p *registry.Proposal, changes []change.Summary) (from time.Time) {
	if len(changes) > 0 && slices.ContainsFunc(p.NextHours, func(e hours.Entry) bool { return len(e.Close) > 0 }) {
		return p.Time
	}
	return from
}

// hoursNotes names the edges whose time stays open, although the changes of [hoursChanges] seem to close it.
func (r *review) hoursNotes(changes []change.Summary) (notes []change.Summary) {
	changed := map[string]bool{}
	for _, s := range changes {
		for _, name := range s.Edges {
			changed[name] = true
		}
	}
	entryOf := registry.HoursFinder(r.NextHours)
	shut := make([]bool, len(r.NextHours))
	for i, entry := range r.NextHours {
		calendar, err := entry.Calendar()
		shut[i] = err == nil && calendar.Shut(r.Time)
	}
	for _, t := range r.Targets {
		e, i := r.reports[t.Key], entryOf(t.Name)
		if e == nil || i < 0 || !changed[t.Name] {
			continue
		}
		if note := staysOpen(e, shut[i]); note != "" {
			notes = append(notes, change.Summary{Edges: []string{t.Name}, Lines: []string{note}})
		}
	}
	return notes
}

// staysOpen says why an edge stays open under its new hours, or returns "". shut is what those say of the present.
func staysOpen(e *fleet.Edge, shut bool) string {
	away := !e.Online && !e.Seen.IsZero()
	excused := e.Paused || e.Hours != nil && e.Hours.InClosedHours
	switch {
	case e.HasEdges():
		return "its time stays open, because it is a site with edges: give those their hours at the site"
	case away && shut && !excused:
		return "it is away already, so its time stays open: if it is shut, run `hub edges pause NAME --until TIME --close REASON`"
	}
	return ""
}

// changedCalendars describes the entries with new hours or new edges, also those that match no edge yet.
func changedCalendars(p *registry.Proposal) (list []change.Summary) {
	key := func(e hours.Entry) string { return fmt.Sprintf("%q %q %q", e.Edges, e.Zone, e.Open) }
	unchanged := map[string]bool{}
	for _, e := range p.Hours {
		unchanged[key(e)] = true
	}
	for _, e := range p.NextHours {
		if unchanged[key(e)] {
			continue
		}
		if calendar, err := e.Calendar(); err == nil { // an undo may restore an entry that this node cannot read
			list = append(list, change.Summary{Edges: e.Edges, Lines: calendar.Describe(p.Time)})
		}
	}
	return list
}

// describeHours returns a function that lists what the entries say about an edge.
func describeHours(entries []hours.Entry) func(name string) []string {
	entryOf := registry.HoursFinder(entries)
	return func(name string) (lines []string) {
		i := entryOf(name)
		if i < 0 {
			return nil
		}
		e := &entries[i]
		lines = []string{fmt.Sprintf("open in %s: %s", e.Zone, strings.Join(e.Open, "; "))}
		for _, stream := range e.Close {
			lines = append(lines, stream+" counts as closed while it is shut and away")
		}
		return lines
	}
}

// hoursWarnings names what has no effect, and so may be mistyped, and what `close` omits.
func hoursWarnings(p *registry.Proposal) (warnings []string) {
	entryOf, byEntry := registry.HoursFinder(p.NextHours), map[int][]registry.Target{}
	var alwaysOpen []string
	for _, t := range p.After() {
		i := entryOf(t.Name)
		byEntry[i] = append(byEntry[i], t)
		if i < 0 && t.ExpectsOpen() {
			alwaysOpen = append(alwaysOpen, t.Name)
		}
	}
	for i, e := range p.NextHours {
		revoked := slices.DeleteFunc(slices.Clone(p.Revoked), func(name string) bool { return entryOf(name) != i })
		for _, edge := range e.Edges {
			named := func(t registry.Target) bool { return t.Name == edge || strings.Contains(edge, "*") }
			isShadowed := entryOf(edge) < i // which has its own warning
			if edge != "*" && !isShadowed && !slices.ContainsFunc(byEntry[i], named) {
				warnings = append(warnings, explainIdle(fmt.Sprintf("hours[%d]", i), "entry", []string{edge}, revoked)...)
			}
		}
		for _, stream := range e.Close {
			if len(byEntry[i]) > 0 && !slices.ContainsFunc(byEntry[i], func(t registry.Target) bool { return t.Fills(stream) }) {
				warnings = append(warnings, fmt.Sprintf("hours[%d]: `close` names %s, but no plan of these edges exports to it", i, stream))
			}
		}
	}
	if len(alwaysOpen) > 0 {
		warnings = append(warnings, "no entry of `hours` matches "+change.Names(slices.Compact(alwaysOpen))+`, so "open" in expect means always`)
	}
	return append(warnings, unclosedWarnings(p)...)
}

// unclosedWarnings names the streams that `close` begins to omit. That may be intended, so later changes are silent.
func unclosedWarnings(p *registry.Proposal) (warnings []string) {
	before, next := unclosed(p.Hours, p.Targets), unclosed(p.NextHours, p.After())
	for _, stream := range slices.Sorted(maps.Keys(next)) {
		maps.DeleteFunc(next[stream], func(edge string, _ bool) bool { return before[stream][edge] })
		if edges := slices.Sorted(maps.Keys(next[stream])); len(edges) > 0 {
			warnings = append(warnings, fmt.Sprintf("`close` in `hours` omits %[1]s, so `hub reconcile` will wait for %[2]s while shut and away. "+
				"Add %[1]s to `close`, unless it gets messages outside the opening hours", stream, change.Names(edges)))
		}
	}
	return warnings
}

// unclosed returns, for each stream, the edges that export to it and whose calendars close only other streams.
func unclosed(entries []hours.Entry, targets []registry.Target) map[string]map[string]bool {
	entryOf, edges := registry.HoursFinder(entries), map[string]map[string]bool{}
	for _, t := range targets {
		i := entryOf(t.Name)
		if i < 0 || len(entries[i].Close) == 0 {
			continue
		}
		for _, x := range plan.WithUnreduced(t.Exports) {
			if slices.Contains(entries[i].Close, x.To) {
				continue
			}
			if edges[x.To] == nil {
				edges[x.To] = map[string]bool{}
			}
			edges[x.To][t.Name] = true
		}
	}
	return edges
}
