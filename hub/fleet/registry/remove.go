package registry

import (
	"slices"

	"petiole/internal/fleet/plan"
)

// remove takes the given entries out of r. It returns the names of those that r does not have.
func (e *Edit) remove(r, given *Rights) (unmatched []string) {
	r.Manage, r.HubAPI = r.Manage && e.Manage == nil, r.HubAPI && e.HubAPI == nil
	if e.Rate != nil {
		r.Budget.Rate = 0
	}
	if e.Monthly != nil {
		r.Budget.Monthly = 0
	}
	if e.Linger != nil {
		r.Linger = ""
	}
	note := func(found bool, name string) {
		if !found {
			unmatched = append(unmatched, name)
		}
	}
	for _, named := range given.Live {
		note(drop(&r.Live, func(l plan.Live) bool {
			return l.String() == named.String() && (e.Prefix == nil || l.Prefix == named.Prefix)
		}), named.String())
	}
	for _, named := range given.Imports {
		note(drop(&r.Imports, selectsImport(named)), "import "+named.String())
	}
	for _, named := range given.Extra.Read {
		note(drop(&r.Extra.Read, selectsImport(named)), "read "+named.String())
	}
	for _, named := range given.Exports {
		if named.Stream != "" {
			note(drop(&r.Exports, func(x plan.Export) bool { return x.Stream == named.Stream && x.To == named.To }), "export "+named.String())
		}
		for _, s := range named.Subjects {
			found := slices.ContainsFunc(r.Exports, func(x plan.Export) bool { return x.To == named.To && slices.Contains(x.Subjects, s) })
			r.Exports = dropSubjects(r.Exports, func(x *plan.Export, has string) bool { return x.To == named.To && has == s })
			note(e.Inside && endExceptions(r.Exports, s) || found, "export "+s+"="+named.To)
		}
	}
	for _, s := range given.Streams {
		note(drop(&r.Streams, equals(s)), "write "+s)
	}
	for _, s := range given.Extra.Publish.Allow {
		note(drop(&r.Extra.Publish.Allow, equals(s)), "publish "+s)
	}
	for _, s := range given.Extra.Subscribe.Allow {
		note(drop(&r.Extra.Subscribe.Allow, equals(s)), "subscribe "+s)
	}
	return unmatched
}

// Unmatched returns the names of the entries that a removal names, and that the named edge does not have.
func (e *Edit) Unmatched(name string, r Rights) []string {
	given, err := e.given(name, &r)
	if !e.Remove || err != nil {
		return nil
	}
	r.Plan = *r.Clone()
	return e.remove(&r, &given)
}

// selectsImport matches the imports that named means. Without a filter it means all of its stream.
func selectsImport(named plan.Import) func(plan.Import) bool {
	return func(i plan.Import) bool {
		return i.Stream == named.Stream && (named.Filter == "" || i.Filter == named.Filter)
	}
}

func equals(s string) func(string) bool { return func(other string) bool { return other == s } }

// drop replaces a list by a copy without the matching elements, and reports whether there were any.
func drop[E any](list *[]E, matches func(E) bool) bool {
	had := len(*list)
	*list = slices.DeleteFunc(slices.Clone(*list), matches)
	return len(*list) < had
}
