package planning

import (
	"fmt"
	"maps"
	"slices"

	"petiole/hub/fleet/change"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/hours"
)

// lingerWarnings names the streams that begin to have both `linger` and `close`. That may be intended, so later
// changes are silent.
func lingerWarnings(p *registry.Proposal) (warnings []string) {
	before, next := lingering(p.Hours, p.Targets, p.Groups), lingering(p.NextHours, p.After(), p.NextGroups)
	for _, stream := range slices.Sorted(maps.Keys(next)) {
		edges := slices.DeleteFunc(next[stream], func(edge string) bool { return slices.Contains(before[stream], edge) })
		if len(edges) == 0 {
			continue
		}
		slices.Sort(edges)
		warnings = append(warnings, fmt.Sprintf("%s has both `linger` and `close` at %s. After a power cut in shut time, the last messages arrive only with "+
			"the next link, and raise `export_late`. Stop such computers cleanly, or remove one of the settings", stream, change.Names(slices.Compact(edges))))
	}
	return warnings
}

// lingering returns, for each stream, the edges whose exports linger and whose calendars close it. A group's
// pattern that matches no edge yet stands for its future edges.
func lingering(entries []hours.Entry, targets []registry.Target, groups []registry.Group) map[string][]string {
	all := slices.Clone(targets)
	for i := range groups {
		for _, pattern := range groups[i].Edges {
			matches := registry.Matcher(pattern, false)
			if groups[i].Linger != "" && !slices.ContainsFunc(targets, func(t registry.Target) bool { return matches(t.Name) }) {
				all = append(all, registry.Target{Name: pattern, Rights: groups[i].Rights})
			}
		}
	}
	entryOf, edges := registry.HoursFinder(entries), map[string][]string{}
	for _, t := range all {
		i := entryOf(t.Name)
		if i < 0 || t.Linger == "" {
			continue
		}
		for _, stream := range entries[i].Close {
			if t.Fills(stream) {
				edges[stream] = append(edges[stream], t.Name)
			}
		}
	}
	return edges
}
