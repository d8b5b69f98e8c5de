package periods

import (
	"cmp"
	"slices"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/completeness"
)

// maxAbsent bounds [completeness.Report.Absent], because anyone can dial a hub.
const maxAbsent = 5

// showOmissions gives the blocks the waiting time that a sink writes for omissions, and adds their advice.
func showOmissions(r *completeness.Report, omissions []completeness.Omission, pattern string) {
	r.Absent = map[string]string{}
	matches := registry.Matcher(cmp.Or(pattern, "*"), false)
	for _, o := range omissions {
		requested := (matches(o.Edge) || matches(o.Shop())) && o.Since.Before(r.Until)
		if !requested {
			continue
		}
		shown := len(r.Blocks) == 0 && o.Cause == completeness.UnknownEdge
		for i := range r.Blocks {
			shown = showOmission(&r.Blocks[i], &o, r.Interval) || shown
		}
		if shown && len(r.Absent) < maxAbsent {
			r.Absent[o.Edge] = o.Advice
		}
	}
}

// showOmission reports whether o concerns the block.
func showOmission(b *completeness.Block, o *completeness.Omission, within completeness.Interval) bool {
	find := func(edge string) (int, bool) {
		return slices.BinarySearchFunc(b.Shops, edge, func(s completeness.Shop, edge string) int { return cmp.Compare(s.Edge, edge) })
	}
	lists := func(edge string) bool {
		i, found := find(edge)
		return found && !completeness.Unlogged(b.Shops[i].Periods)
	}
	if !o.Concerns(b.Account, b.Stream, lists) {
		return false
	}
	i, found := find(o.Shop())
	if !found {
		b.Shops = slices.Insert(b.Shops, i, completeness.Shop{Edge: o.Shop()})
	}
	shop := &b.Shops[i]
	shop.Periods = slices.DeleteFunc(o.Apply(shop.Periods), func(p completeness.Period) bool { return !p.Overlaps(within) })
	shop.Delay = completeness.Delay{Text: o.Cause.Text()}
	return true
}
