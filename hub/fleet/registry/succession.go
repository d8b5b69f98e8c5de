package registry

import (
	"cmp"
	"slices"

	"petiole/internal/fleet/plan"
)

// Succeed returns the rights of hardware that replaces an edge with the rights r. Each kind of entries in
// given replaces all of its kind. An entry that the edge already has keeps the options that are not given.
// The options of e say which zero values were given.
func (e *Edit) Succeed(r, given Rights) Rights {
	given = e.Readmit(r, given)
	next := r
	next.Token, next.Account, next.Prefix = given.Token, given.Account, given.Prefix
	next.Manage, next.HubAPI = r.Manage || given.Manage, r.HubAPI || given.HubAPI
	next.Budget = plan.Budget{Rate: cmp.Or(given.Budget.Rate, r.Budget.Rate), Monthly: cmp.Or(given.Budget.Monthly, r.Budget.Monthly)}
	next.Linger = cmp.Or(given.Linger, r.Linger)
	e.SetSwitches(&next)

	plain := r.WithoutOrders()
	next.Streams = orElse(given.Streams, r.Streams)
	next.Exports, next.Imports = orElse(given.Exports, plain.Exports), orElse(given.Imports, plain.Imports)
	next.AddOrders(r.OrderImports()...)
	next.Live = append(slices.DeleteFunc(slices.Clone(r.Live), func(l plan.Live) bool {
		return slices.ContainsFunc(given.Live, func(g plan.Live) bool { return g.Direction() == l.Direction() })
	}), given.Live...)
	next.Extra.Publish.Allow = orElse(given.Extra.Publish.Allow, r.Extra.Publish.Allow)
	next.Extra.Subscribe.Allow = orElse(given.Extra.Subscribe.Allow, r.Extra.Subscribe.Allow)
	next.Extra.Read = orElse(given.Extra.Read, r.Extra.Read)
	next.dropEndedTargets(r.Exports, given.Streams)
	next.PermitExports()
	next.InheritExpect(r.Exports, r.Expect)
	return next
}

// Readmit returns the rights of a revoked edge with the rights r that is invited again. It gets only the
// given entries, but keeps its account, its users, its prefixes and the options that are not given.
func (e *Edit) Readmit(r, given Rights) Rights {
	given.Plan = *given.Clone()
	given.Account, given.Clients = cmp.Or(given.Account, r.Account), r.Clients
	if e.Prefix == nil && given.Prefix == "" {
		given.Prefix = r.DefaultPrefix()
		r.lendPrefixes(given.Live)
	}
	e.inheritOptions(&given, &r)
	return given
}

// inheritOptions completes the given entries with the options that they have in r.
func (e *Edit) inheritOptions(given, r *Rights) {
	inheritExceptions(given.Exports, r.Exports)
	for i := range given.Exports {
		x, former := &given.Exports[i], plan.Export{Prefix: r.DefaultPrefix()}
		if k := slices.IndexFunc(r.Exports, sameExport(*x)); k >= 0 {
			former = r.Exports[k]
		} else if moved, ok := retargeted(r.Exports, given.Exports, x, former.Prefix); ok {
			former = moved
		}
		if e.Prefix == nil {
			x.Prefix = cmp.Or(x.Prefix, former.Prefix)
		}
		setOptions(e.of(e.PerExport, i), &x.ExportSettings, former.ExportSettings)
		if x.Reduce != "" && e.of(e.PerExport, i).RawTo == nil {
			x.RawTo = cmp.Or(x.RawTo, former.RawTo)
		}
	}
	for i, l := range given.Live {
		setOptions(e.of(e.PerLive, i), &given.Live[i], first(r.Live, func(o plan.Live) bool { return o.String() == l.String() || o.Conflicts(l) }))
	}
	for i, im := range given.Imports {
		e.of(e.PerImport, i).setImportOptions(&given.Imports[i], first(r.Imports, im.Conflicts), given.Prefix)
	}
}

// orElse returns given, or inherited if given is empty.
func orElse[E any](given, inherited []E) []E {
	if len(given) == 0 {
		return inherited
	}
	return given
}
