package plan

import "slices"

// Within returns p without the rights and entries that next withdraws, and with the lower budget. It has
// nothing new, so every program that reads p can read it.
//
// An entry that next only changes stays, because its removal would drop messages or delete a copy. The
// hub checks it against the new rights.
func (p *Plan) Within(next *Plan) *Plan {
	return &Plan{
		Exports: kept(p.Exports, next.Exports, func(a, b Export) bool { return a.To == b.To || a.Conflicts(b) }),
		Imports: kept(p.Imports, next.Imports, Import.Conflicts),
		Live: kept(p.Live, next.Live, func(a, b Live) bool {
			return a.IsUp() == b.IsUp() && entriesOverlap(a.Subject(), b.Subject())
		}),
		Manage: p.Manage && next.Manage, HubAPI: p.HubAPI && next.HubAPI,
		Budget: p.Budget.Within(next.Budget), Linger: p.Linger, Changed: p.Changed,
	}
}

// kept returns the entries of old that have a successor in next.
func kept[E any](old, next []E, continues func(old, next E) bool) []E {
	return slices.DeleteFunc(slices.Clone(old), func(e E) bool {
		return !slices.ContainsFunc(next, func(n E) bool { return continues(e, n) })
	})
}
