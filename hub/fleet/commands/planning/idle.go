package planning

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"petiole/hub/fleet/change"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/hours"
)

// This file warns of the parts of a fleet file that apply to no edge.

// shadowed returns those names and patterns of the item with index i that can never match, and the first earlier item
// that takes one. find returns the first item that matches a name. A pattern that matches the text of another
// matches all its names too.
func shadowed(edges []string, i int, find func(name string) int) (taken []string, first int) {
	first = i
	for _, edge := range edges {
		if k := find(edge); k >= 0 && k < i {
			taken = append(taken, edge)
			first = min(first, k)
		}
	}
	return taken, first
}

// shadowWarnings names what can never match in the file's groups and hours, whichever edges are invited.
func (c *fleetChange) shadowWarnings() (warnings []string) {
	for i := range c.req.Groups {
		if taken, first := shadowed(c.req.Groups[i].Edges, i, c.groupOf); len(taken) > 0 {
			warnings = append(warnings, fmt.Sprintf("%s: can never match, because of an earlier group: %s; move this group before the one at %s",
				c.req.Position(i), change.Names(taken), c.req.Position(first)))
		}
	}
	return append(warnings, shadowedHours(c.req.Hours)...)
}

func shadowedHours(entries []hours.Entry) (warnings []string) {
	entryOf := registry.HoursFinder(entries)
	for i, e := range entries {
		if taken, first := shadowed(e.Edges, i, entryOf); len(taken) > 0 {
			warnings = append(warnings, fmt.Sprintf("hours[%d]: can never match, because of an earlier entry: %s; move this entry before hours[%d]",
				i, change.Names(taken), first))
		}
	}
	return warnings
}

// idleWarnings names the file's groups and names that give no edge its plan yet. They may be mistyped.
func (c *fleetChange) idleWarnings() (warnings []string) {
	invited, used := map[string]bool{}, map[int]bool{}
	for i := range c.Targets {
		name := c.Targets[i].Name
		invited[name], used[c.groupOf(name)] = true, true
	}
	var unusable []string
	for i := range c.req.Groups {
		g := &c.req.Groups[i]
		idle := slices.DeleteFunc(slices.Clone(g.Edges), func(edge string) bool {
			servesSome := edge == "*" || used[i] && strings.Contains(edge, "*")
			return invited[edge] || servesSome || c.groupOf(edge) < i
		})
		revoked := slices.DeleteFunc(slices.Clone(c.Revoked), func(name string) bool { return c.groupOf(name) != i })
		warnings = append(warnings, explainIdle(c.req.Position(i), "group", idle, revoked)...)
		if used[i] {
			continue
		}
		if err := c.checkFutureDeliveries(g); err != nil {
			unusable = append(unusable, fmt.Sprintf("%s: `hub invite` will refuse the edges of this group: %v", c.req.Position(i), err))
		}
	}
	return append(unusable, warnings...)
}

// explainIdle says why these names and patterns of a group or an entry serve no edge. revoked has the revoked edges
// that belong to it.
func explainIdle(position, kind string, idle, revoked []string) (warnings []string) {
	var shutOut, unknown []string
	for _, edge := range idle {
		if len(revoked) > 0 && slices.ContainsFunc(revoked, registry.Matcher(edge, false)) {
			shutOut = append(shutOut, edge)
		} else {
			unknown = append(unknown, edge)
		}
	}
	if len(shutOut) > 0 {
		warnings = append(warnings, fmt.Sprintf("%s: revoked, so this %s applies only after `hub edges replace`: %s", position, kind, change.Names(shutOut)))
	}
	if len(unknown) > 0 {
		warnings = append(warnings, fmt.Sprintf("%s: not invited yet, or taken by an earlier %s: %s", position, kind, change.Names(unknown)))
	}
	return warnings
}

// checkFutureDeliveries checks the imports of a group without edges, for a name that it matches. A failure does not
// stop the file, because the hub's stream may change before the first invitation.
func (c *fleetChange) checkFutureDeliveries(g *registry.Group) error {
	sample, err := g.Expand(strings.ReplaceAll(cmp.Or(g.Edges...), "*", "1"))
	if err != nil {
		return nil // the name does not suit the group's placeholders, which `fleet check` reports
	}
	return c.checkImportDeliveries(&sample)
}
