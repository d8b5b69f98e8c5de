package devices

import (
	"cmp"
	"slices"

	"petiole/internal/fleet/plan"
)

// Succeed returns the rights of hardware that replaces an edge with the rights r. Each kind of entries in
// given replaces all of its kind. An entry that the edge already has keeps the options that are not given.
// The options of e say which zero values were given.
func (e *Edit) Succeed(r, given Rights) Rights {
	given.Plan = *given.Clone()
	next := r
	next.Token, next.Account, next.Prefix = given.Token, cmp.Or(given.Account, r.Account), given.Prefix
	if e.Prefix == nil && given.Prefix == "" {
		next.Prefix = r.DefaultPrefix()
		r.lendPrefixes(given.Live)
	}
	next.Manage, next.HubAPI = r.Manage || given.Manage, r.HubAPI || given.HubAPI
	next.Budget = plan.Budget{Rate: cmp.Or(given.Budget.Rate, r.Budget.Rate), Monthly: cmp.Or(given.Budget.Monthly, r.Budget.Monthly)}
	e.SetSwitches(&next)
	e.inheritOptions(&given, &r)

	next.Streams, next.Exports, next.Imports = orElse(given.Streams, r.Streams), orElse(given.Exports, r.Exports), orElse(given.Imports, r.Imports)
	next.Live = append(slices.DeleteFunc(slices.Clone(r.Live), func(l plan.Live) bool {
		return slices.ContainsFunc(given.Live, func(g plan.Live) bool { return g.Direction() == l.Direction() })
	}), given.Live...)
	next.Extra.Publish.Allow = orElse(given.Extra.Publish.Allow, r.Extra.Publish.Allow)
	next.Extra.Subscribe.Allow = orElse(given.Extra.Subscribe.Allow, r.Extra.Subscribe.Allow)
	next.Extra.Read = orElse(given.Extra.Read, r.Extra.Read)
	next.PermitExports()
	next.InheritExpect(r.Exports, r.Expect)
	return next
}

// inheritOptions completes the given entries with the options that they have in r.
func (e *Edit) inheritOptions(given, r *Rights) {
	for i := range given.Exports {
		x, former := &given.Exports[i], plan.Export{Prefix: r.DefaultPrefix()}
		if k := slices.IndexFunc(r.Exports, func(y plan.Export) bool { return y.Stream == x.Stream && y.To == x.To }); k >= 0 {
			former = r.Exports[k]
		}
		if e.Prefix == nil {
			x.Prefix = cmp.Or(x.Prefix, former.Prefix)
		}
		e.setExportOptions(x, former)
	}
	for i, l := range given.Live {
		e.setLiveOptions(&given.Live[i], first(r.Live, func(o plan.Live) bool { return o.String() == l.String() }))
	}
	for i, im := range given.Imports {
		e.setImportOptions(&given.Imports[i], first(r.Imports, im.Conflicts))
	}
}

// orElse returns given, or inherited if given is empty.
func orElse[E any](given, inherited []E) []E {
	if len(given) == 0 {
		return inherited
	}
	return given
}
