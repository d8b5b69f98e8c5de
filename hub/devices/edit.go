package devices

import (
	"cmp"
	"slices"

	"petiole/internal/plan"
	"petiole/internal/subject"
)

// Edit is a change of an edge's rights, as `hub edges set` describes it. A nil field keeps the
// current value.
type Edit struct {
	// Entries holds the streams, exports, imports, live entries and further rights to add or remove.
	// They may have placeholders.
	Entries Rights `json:"entries"`
	Remove  bool   `json:"remove,omitempty"`

	Manage *bool `json:"manage,omitempty"`
	HubAPI *bool `json:"hub_api,omitempty"`

	// These options apply to the exports in Entries, and Prefix also to its live entries.
	Prefix *string `json:"prefix,omitempty"`
	Origin *bool   `json:"origin,omitempty"`
	Keep   *string `json:"keep,omitempty"`
	OnFull *string `json:"on_full,omitempty"`
	Outbox *bool   `json:"outbox,omitempty"`
}

// Apply returns the rights of the named edge after the edit. It does not change r.
func (e *Edit) Apply(name string, r Rights) (Rights, error) {
	given := e.Entries
	override(&given.Prefix, e.Prefix)
	given, err := given.Expand(name)
	if err != nil {
		return r, err
	}
	if e.Prefix == nil {
		given.Prefix = r.DefaultPrefix()
	}
	for i := range given.Live {
		if l := &given.Live[i]; l.Broadcast == "" {
			l.Prefix = given.Prefix
		}
	}
	if err := given.Validate(); err != nil { // entries of one command must not replace each other
		return r, err
	}

	next := r
	next.Plan = *r.Clone()
	if e.Remove {
		e.remove(&next, &given)
	} else {
		e.add(&next, &given)
	}
	next.Streams = editList(next.Streams, given.Streams, e.Remove)
	next.Extra.Publish.Allow = editList(next.Extra.Publish.Allow, given.Extra.Publish.Allow, e.Remove)
	next.Extra.Subscribe.Allow = editList(next.Extra.Subscribe.Allow, given.Extra.Subscribe.Allow, e.Remove)
	next.Extra.Read = editList(next.Extra.Read, given.Extra.Read, e.Remove)
	// The right to write a stream ends with the last export to it. Otherwise the edge could go on
	// writing there, without the prefix that the hub enforces for an export.
	for _, x := range r.Exports {
		if !slices.ContainsFunc(next.Exports, func(y plan.Export) bool { return y.To == x.To }) && (e.Remove || !slices.Contains(given.Streams, x.To)) {
			next.Streams = editList(next.Streams, []string{x.To}, true)
		}
	}
	next.PermitExports()
	if !next.Same(&r.Plan) {
		next.Prefix = cmp.Or(r.DefaultPrefix(), given.Prefix)
	}
	return next, next.Validate()
}

func (e *Edit) add(r, given *Rights) {
	override(&r.Manage, e.Manage)
	override(&r.HubAPI, e.HubAPI)
	for _, l := range given.Live {
		r.Live = replace(r.Live, l, l.Conflicts)
	}
	for _, i := range given.Imports {
		r.Imports = replace(r.Imports, i, i.Conflicts)
	}
	for _, named := range given.Exports {
		// An export keeps the options that are not given, and its subjects that do not overlap the new ones.
		same := func(x plan.Export) bool { return x.Stream == named.Stream && (x.Stream != "" || x.To == named.To) }
		x := plan.Export{Stream: named.Stream, Prefix: given.Prefix}
		if i := slices.IndexFunc(r.Exports, same); i >= 0 {
			x = r.Exports[i]
		}
		replaced := func(s string) bool {
			return slices.ContainsFunc(named.Subjects, func(n string) bool { return subject.Overlaps(n, s) })
		}
		x.To = named.To
		x.Subjects = editList(slices.DeleteFunc(slices.Clone(x.Subjects), func(s string) bool {
			return replaced(s) && !slices.Contains(named.Subjects, s)
		}), named.Subjects, false)
		if e.Prefix != nil {
			x.Prefix = given.Prefix
		}
		override(&x.Origin, e.Origin)
		override(&x.Keep, e.Keep)
		override(&x.OnFull, e.OnFull)
		override(&x.Outbox, e.Outbox)
		r.Exports = dropSubjects(replace(r.Exports, x, same), func(other *plan.Export, s string) bool { return !same(*other) && replaced(s) })
	}
}

func (e *Edit) remove(r, given *Rights) {
	r.Manage, r.HubAPI = r.Manage && e.Manage == nil, r.HubAPI && e.HubAPI == nil
	for _, named := range given.Live {
		r.Live = slices.DeleteFunc(r.Live, func(l plan.Live) bool {
			return l.String() == named.String() && (e.Prefix == nil || l.Prefix == named.Prefix)
		})
	}
	for _, named := range given.Imports {
		r.Imports = slices.DeleteFunc(r.Imports, func(i plan.Import) bool {
			return i.Stream == named.Stream && (named.Filter == "" || i.Filter == named.Filter)
		})
	}
	for _, named := range given.Exports {
		r.Exports = slices.DeleteFunc(r.Exports, func(x plan.Export) bool { return x.Stream != "" && x.Stream == named.Stream && x.To == named.To })
		r.Exports = dropSubjects(r.Exports, func(x *plan.Export, s string) bool { return x.To == named.To && slices.Contains(named.Subjects, s) })
	}
}

// dropSubjects removes the subjects that drop selects, and the exports that then have none.
func dropSubjects(exports []plan.Export, drop func(*plan.Export, string) bool) []plan.Export {
	for i := range exports {
		x := &exports[i]
		x.Subjects = slices.DeleteFunc(x.Subjects, func(s string) bool { return drop(x, s) })
	}
	return slices.DeleteFunc(exports, func(x plan.Export) bool { return x.Stream == "" && len(x.Subjects) == 0 })
}

// Ended returns the exports in the list before that the list after drops, entirely or for some of
// their subjects.
func Ended(before, after []plan.Export) []plan.Export {
	exported := func(s string) bool {
		return slices.ContainsFunc(after, func(x plan.Export) bool {
			return slices.ContainsFunc(x.Subjects, func(wider string) bool { return subject.Subset(s, wider) })
		})
	}
	return slices.DeleteFunc(slices.Clone(before), func(x plan.Export) bool {
		if x.Stream != "" {
			return slices.ContainsFunc(after, x.Conflicts)
		}
		return !slices.ContainsFunc(x.Subjects, func(s string) bool { return !exported(s) })
	})
}

// replace puts item in the place of the entries that it replaces, or appends it.
func replace[E any](list []E, item E, replaces func(E) bool) []E {
	i := slices.IndexFunc(list, replaces)
	if i < 0 {
		return append(list, item)
	}
	return slices.Insert(slices.DeleteFunc(list, replaces), i, item)
}

// editList returns a copy of list with or without the items.
func editList[E comparable](list, items []E, remove bool) []E {
	list = slices.Clone(list)
	for _, item := range items {
		if i := slices.Index(list, item); i >= 0 && remove {
			list = slices.Delete(list, i, i+1)
		} else if i < 0 && !remove {
			list = append(list, item)
		}
	}
	return list
}

func override[T any](to, from *T) {
	if from != nil {
		*to = *from
	}
}
