package registry

import (
	"cmp"
	"fmt"
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
)

// Edit is a change of an edge's rights, as `hub edges set` describes it. A nil field keeps the
// current value.
type Edit struct {
	// Entries holds what is to be added or removed: streams, exports, imports, live (forwarded)
	// subjects and further rights. They may contain placeholders such as {name}.
	Entries Rights `json:"entries"`
	Remove  bool   `json:"remove,omitempty"`
	// Inside makes a narrow export an exception of the wide one, which it would otherwise replace. With Remove,
	// the wide one takes the subjects back.
	Inside bool `json:"inside,omitempty"`

	Manage *bool `json:"manage,omitempty"`
	HubAPI *bool `json:"hub_api,omitempty"`

	// Each row of [plan.Options] has a field here, which applies to the entries of its kinds.
	Prefix          *string          `json:"prefix,omitempty"`
	Origin          *bool            `json:"origin,omitempty"`
	Keep            *string          `json:"keep,omitempty"`
	OnFull          *string          `json:"on_full,omitempty"`
	Outbox          *bool            `json:"outbox,omitempty"`
	Reduce          *string          `json:"reduce,omitempty"`
	DuplicateWindow *plan.Duration   `json:"duplicate_window,omitempty"`
	ExpectEach      *plan.ExpectEach `json:"expect_each,omitempty"`
	Priority        *plan.Priority   `json:"priority,omitempty"`
	NoRetain        *bool            `json:"no_retain,omitempty"`
	Schedule        *plan.Schedule   `json:"schedule,omitempty"`
	MaxBytes        *plan.Volume     `json:"max_bytes,omitempty"`
	Protect         *plan.Switch     `json:"protect,omitempty"`
	Deliver         *bool            `json:"deliver,omitempty"`
	As              *string          `json:"as,omitempty"`
	RawTo           *string          `json:"raw_to,omitempty"`

	Rate    *plan.Rate     `json:"rate,omitempty"`
	Monthly *plan.Volume   `json:"monthly,omitempty"`
	Linger  *plan.Duration `json:"linger,omitempty"`

	// If one of these lists is not empty, it has all options of each entry of its kind, in the entries' order.
	PerExport []Edit `json:"per_export,omitempty"`
	PerImport []Edit `json:"per_import,omitempty"`
	PerLive   []Edit `json:"per_live,omitempty"`
	// Expect is set only in PerExport.
	Expect *plan.Expect `json:"expect,omitempty"`
}

// Prefixed returns the edit's entries with the prefixes that it names, and with their placeholders.
func (e *Edit) Prefixed() Rights { return e.withPrefixes(e.Entries) }

// given returns the edit's entries for the named edge, whose rights are r.
func (e *Edit) given(name string, r *Rights) (Rights, error) {
	prefixed := e.Prefixed()
	given, err := prefixed.Expand(name)
	if err != nil {
		return given, err
	}
	inheritExceptions(given.Exports, r.Exports)
	if e.Inside {
		nest(given.Exports)
	}
	if e.Prefix == nil {
		given.Prefix = r.DefaultPrefix()
		r.lendPrefixes(given.Live)
	}
	if err := given.Validate(); err != nil { // on their own, because two entries of one command must not replace each other
		return given, err
	}
	for i := 0; i < len(given.Exports) && err == nil; i++ { // only now, because the entries have no rules
		if to := e.of(e.PerExport, i).RawTo; to != nil {
			given.Exports[i].RawTo, err = plan.Expand(*to, name)
		}
	}
	return given, err
}

// Apply returns the rights of the named edge after the edit. It does not change r.
func (e *Edit) Apply(name string, r Rights) (Rights, error) {
	given, err := e.given(name, &r)
	if err != nil {
		return r, err
	}
	for _, im := range r.OrderImports() {
		if slices.ContainsFunc(given.Imports, im.Conflicts) || slices.ContainsFunc(given.Exports, im.Receipts().Conflicts) {
			return r, fmt.Errorf("only the fleet file changes the orders from %s: edit its key `orders`, and apply it", im.From())
		}
	}
	next := r
	next.Plan = r.WithoutOrders()
	if e.Remove {
		e.remove(&next, &given)
	} else {
		e.add(&next, &given)
	}
	next.AddOrders(r.OrderImports()...)
	if e.Remove {
		given.Streams = nil
	}
	trimExceptions(next.Exports)
	next.dropEndedTargets(r.Exports, given.Streams)
	next.PermitExports()
	if !next.Same(&r.Plan) {
		next.Prefix = cmp.Or(r.DefaultPrefix(), given.Prefix)
		e.rename(&r, &next, &given)
	}
	return next, next.Validate()
}

// dropEndedTargets removes the right to write a stream with the last export to it, unless kept names the
// stream. Otherwise the edge could go on writing there, without the prefix that the hub enforces for an export.
func (r *Rights) dropEndedTargets(before []plan.Export, kept []string) {
	for _, x := range plan.WithUnreduced(before) {
		if !r.Fills(x.To) && !slices.Contains(kept, x.To) {
			drop(&r.Streams, equals(x.To))
		}
	}
}

// lendPrefixes gives each of the entries the prefix that it has in r, or else that of the entries which it
// narrows or widens. A new entry gets the edge's, and so does one for which r has several.
func (r *Rights) lendPrefixes(entries []plan.Live) {
	SetPrefix(entries, r.DefaultPrefix())
	for i, named := range entries {
		former := r.liveNamed(named)
		if len(former) == 0 {
			former = slices.DeleteFunc(slices.Clone(r.Live), func(l plan.Live) bool {
				named.Prefix = l.Prefix
				return l.Direction() != named.Direction() || !l.Conflicts(named)
			})
		}
		if len(former) > 0 && !slices.ContainsFunc(former, func(l plan.Live) bool { return l.Prefix != former[0].Prefix }) {
			entries[i].Prefix = former[0].Prefix
		}
	}
}

// liveNamed returns the live entries that have the direction and the subject of named.
func (r *Rights) liveNamed(named plan.Live) []plan.Live {
	return slices.DeleteFunc(slices.Clone(r.Live), func(l plan.Live) bool { return l.String() != named.String() })
}

// rename completes an edit that takes entries away from the edge's prefix.
//
// A "down" entry may exist with several prefixes, so a new prefix alone adds one. But an edit that
// also moves an export or an "up" entry renames the edge, and its "down" entries move too. When the
// old prefix is left without entries, later ones get the prefix that has taken them over.
func (e *Edit) rename(before, next, given *Rights) {
	old := before.DefaultPrefix()
	if e.Prefix == nil || old == "" || (given.Prefix == old) != e.Remove {
		return
	}
	sending := func(r *Rights) int { return r.prefixes(plan.Live.IsUp)[old] }
	if !e.Remove && sending(next) < sending(before) {
		next.Live = slices.DeleteFunc(next.Live, func(l plan.Live) bool {
			return l.Down != "" && l.Prefix == old && slices.ContainsFunc(given.Live, func(g plan.Live) bool {
				return g.Down != "" && subject.Overlaps(g.Down, l.Down)
			})
		})
	}
	prefixed := func(l plan.Live) bool { return l.Broadcast == "" }
	switch left := next.prefixes(prefixed); {
	case left[old] > 0 || before.prefixes(prefixed)[old] == 0:
	case !e.Remove:
		next.Prefix = given.Prefix
	case len(left) == 1:
		for _, removed := range given.Live {
			if heirs := next.liveNamed(removed); len(heirs) > 0 && prefixed(removed) {
				next.Prefix = cmp.Or(heirs[0].Prefix, old)
			}
		}
	}
}

// prefixes counts the exports and the selected live entries of each prefix.
func (r *Rights) prefixes(selected func(plan.Live) bool) map[string]int {
	n := map[string]int{}
	for _, x := range r.Exports {
		n[x.Prefix]++
	}
	for _, l := range r.Live {
		if selected(l) {
			n[l.Prefix]++
		}
	}
	return n
}

// Leftovers returns the live entries that the edit may have missed:
//   - "down" entries that keep the edge's former prefix, although the edge or some entries have got another one.
//     Entries without a prefix are no sign of that.
//   - "up" entries too, if an export has moved to another prefix.
//   - "down" entries that stay wide, although an edit without a prefix has narrowed them under another one.
func (e *Edit) Leftovers(before, after *Rights) []plan.Live {
	old, added := before.DefaultPrefix(), addedLive(before.Live, after.Live)
	isNew := func(prefix string) bool { return prefix != "" && prefix != old }
	moved := e.Prefix != nil && slices.ContainsFunc(after.Exports, func(x plan.Export) bool {
		return isNew(x.Prefix) && first(before.Exports, sameExport(x)).Prefix == old
	})
	another := e.Prefix != nil && slices.ContainsFunc(added, func(l plan.Live) bool { return isNew(l.Prefix) })
	renamed := moved || another || after.DefaultPrefix() != old
	narrowed := func(wide plan.Live) bool {
		return e.Prefix == nil && slices.ContainsFunc(added, func(l plan.Live) bool {
			return l.Down != "" && l.Down != wide.Down && subject.Subset(l.Down, wide.Down)
		})
	}
	return slices.DeleteFunc(slices.Clone(after.Live), func(l plan.Live) bool {
		former := old != "" && l.Prefix == old
		missed := l.IsUp() && former && moved || l.Down != "" && (former && renamed || narrowed(l))
		return !missed
	})
}

// SetSwitches applies the settings that belong to no entry.
func (e *Edit) SetSwitches(r *Rights) {
	override(&r.Manage, e.Manage)
	override(&r.HubAPI, e.HubAPI)
	override(&r.Budget.Rate, e.Rate)
	override(&r.Budget.Monthly, e.Monthly)
	override(&r.Linger, e.Linger)
}

func (e *Edit) add(r, given *Rights) {
	e.SetSwitches(r)
	r.Streams = union(r.Streams, given.Streams)
	r.Extra.Publish.Allow = union(r.Extra.Publish.Allow, given.Extra.Publish.Allow)
	r.Extra.Subscribe.Allow = union(r.Extra.Subscribe.Allow, given.Extra.Subscribe.Allow)
	r.Extra.Read = union(r.Extra.Read, given.Extra.Read)
	for k, l := range given.Live {
		setOptions(e.of(e.PerLive, k), &l, first(r.Live, l.Conflicts))
		r.Live = replace(r.Live, l, l.Conflicts)
	}
	for k, i := range given.Imports {
		e.of(e.PerImport, k).setImportOptions(&i, first(r.Imports, i.Conflicts), given.Prefix)
		r.Imports = replace(r.Imports, i, i.Conflicts)
	}
	e.addExports(r, given)
}

func (e *Edit) addExports(r, given *Rights) {
	before := r.Clone().Exports
	for k, named := range given.Exports {
		// If the export exists already, it keeps the options that the edit does not set, and those
		// of its subjects that do not overlap the new ones.
		same := sameExport(named)
		x := plan.Export{Stream: named.Stream, Prefix: given.Prefix}
		if i := slices.IndexFunc(r.Exports, same); i >= 0 {
			x = r.Exports[i]
		} else if former, ok := retargeted(before, given.Exports, &named, given.Prefix); ok {
			x = former
			x.Subjects, x.Except = nil, nil
		}
		x.To = named.To
		e.addSubjects(&x, named)
		if e.Prefix != nil {
			x.Prefix = named.Prefix
		}
		options := e.of(e.PerExport, k)
		setOptions(options, &x.ExportSettings, x.ExportSettings)
		override(&x.Reduce, options.Reduce)
		if options.RawTo != nil || x.Reduce == "" { // it ends with the rule
			x.RawTo = named.RawTo
		}
		if named.Parent() != "" && x.OmitParent() != "" {
			named.Subjects = x.Subjects // another export may keep the parent
		}
		r.Exports = dropSubjects(replace(r.Exports, x, same), func(other *plan.Export, s string) bool {
			if e.Inside {
				return !same(*other) && slices.Contains(named.Subjects, s)
			}
			return !same(*other) && other.Set().Part(s).Contests(named.Set())
		})
	}
	if e.Inside {
		nest(r.Exports)
	}
}

// addSubjects gives x the subjects of named. They replace those that they overlap.
func (e *Edit) addSubjects(x *plan.Export, named plan.Export) {
	for _, n := range named.Subjects {
		drop(&x.Except, func(s string) bool { return subject.Subset(n, s) && (!e.Inside || s == n) })
		if !e.Inside || !subject.Within(n, x.Subjects) {
			drop(&x.Subjects, func(s string) bool { return replaces(n, s) && !slices.Contains(named.Subjects, s) })
			x.Subjects = union(x.Subjects, []string{n})
		}
	}
	x.Except = union(x.Except, named.Except)
}

// replaces reports whether a new subject takes the place of an old one in the same export. A leading
// wildcard and a literal first token do so only if one has all subjects of the other.
func replaces(next, old string) bool {
	a, b := subject.Captured([]string{next}, nil), subject.Captured([]string{old}, nil)
	return a.Contests(b) || a.Names(old) || b.Names(next)
}

// sameExport matches the export that named edits: that of the same stream, or of subjects to the same target.
func sameExport(named plan.Export) func(plan.Export) bool {
	return func(x plan.Export) bool { return x.Stream == named.Stream && (x.Stream != "" || x.To == named.To) }
}

// retargeted returns the export from which named takes subjects to another target. If there are several, the
// result has only the options on which they agree, and no rule.
func retargeted(before, given []plan.Export, named *plan.Export, prefix string) (former plan.Export, ok bool) {
	for _, x := range before {
		switch {
		case !x.Set().Contests(named.Set()):
		case ok:
			former = commonOptions(former, x, prefix)
		default:
			former, ok = x, true
		}
	}
	if !takesWhole(given, former) { // these subjects may be just those that a rule must not reduce
		former.Reduce, former.RawTo = "", ""
	}
	return former, ok
}

// takesWhole reports whether the exports take every subject of x without narrowing it.
func takesWhole(exports []plan.Export, x plan.Export) bool {
	return !slices.ContainsFunc(x.Subjects, func(s string) bool {
		return !slices.ContainsFunc(exports, func(y plan.Export) bool {
			return subject.Captured(y.Subjects, nil).Names(s)
		})
	})
}

// dropSubjects removes from the exports the subjects for which unwanted returns true. It also removes
// each export that is then left without subjects.
func dropSubjects(exports []plan.Export, unwanted func(*plan.Export, string) bool) []plan.Export {
	for i := range exports {
		x := &exports[i]
		drop(&x.Subjects, func(s string) bool { return unwanted(x, s) })
	}
	return slices.DeleteFunc(exports, func(x plan.Export) bool { return x.Stream == "" && len(x.Subjects) == 0 })
}

// Ended compares two lists of exports. It returns those exports of the old list (before) whose
// backlog the new list (after) may not send, either entirely or for some of their subjects. A new
// export inherits the backlog of its subjects. An existing one goes on from its own position, and
// so may pass over messages on the subjects that it takes from another.
func Ended(before, after []plan.Export) []plan.Export {
	return slices.DeleteFunc(slices.Clone(before), func(x plan.Export) bool {
		if x.Stream != "" {
			return slices.ContainsFunc(after, x.Conflicts)
		}
		heirs := slices.DeleteFunc(slices.Clone(after), func(heir plan.Export) bool {
			return heir.To != x.To && slices.ContainsFunc(before, func(y plan.Export) bool { return y.Stream == "" && y.To == heir.To })
		})
		return takesWhole(heirs, x)
	})
}

// first returns the first element that matches, or the zero value.
func first[E any](list []E, matches func(E) bool) (found E) {
	if i := slices.IndexFunc(list, matches); i >= 0 {
		found = list[i]
	}
	return found
}

// replace puts item in place of the list's elements for which the function replaces returns true.
// If there are none, it appends item.
func replace[E any](list []E, item E, replaces func(E) bool) []E {
	i := slices.IndexFunc(list, replaces)
	if i < 0 {
		return append(list, item)
	}
	return slices.Insert(slices.DeleteFunc(list, replaces), i, item)
}

// union returns a copy of list with those items added that it lacks.
func union[E comparable](list, items []E) []E {
	list = slices.Clone(list)
	for _, item := range items {
		if !slices.Contains(list, item) {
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

// SetPrefix gives a prefix to all live entries except broadcasts.
func SetPrefix(live []plan.Live, prefix string) {
	for k := range live {
		if l := &live[k]; l.Broadcast == "" {
			l.Prefix = prefix
		}
	}
}
