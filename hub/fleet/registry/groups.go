package registry

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
)

// Group gives edges their whole plan and rights.
type Group struct {
	Edges  []string `json:"edges"` // names and patterns, as in [Matcher]
	Rights          // with placeholders
}

// Fleet returns the stored groups, and the edges and open invitations of the same moment.
func (r *Registry) Fleet() ([]Group, []Target) {
	s := r.state.Load()
	return s.fleet.groups, s.targets(r.now())
}

// Groups returns the stored groups.
func (r *Registry) Groups() []Group { return r.state.Load().fleet.groups }

// Permit returns advice on how to add a value to one of an edge's rights. key names the right, such as "publish".
// An edge of a group gets it there, or the next `fleet apply` would find a difference.
func (r *Registry) Permit(name, key, value string) string {
	if GroupFinder(r.Groups(), []Target{{Name: name}})(name) >= 0 {
		return fmt.Sprintf("add %.256q to `%s` in the edge's group of the fleet file, and run `hub fleet apply`", value, key)
	}
	return fmt.Sprintf("permit it at the hub with `hub edges set %s --%s %s`", escape.ShellWord(name), key, escape.ShellWord(value))
}

// SameGroups reports whether two lists of groups give the same edges the same rights.
func SameGroups(a, b []Group) bool {
	return slices.EqualFunc(a, b, func(x, y Group) bool { return slices.Equal(x.Edges, y.Edges) && x.Meaning() == y.Meaning() })
}

// GroupFinder returns a function that finds the index of the first group that matches a name, or -1.
func GroupFinder(groups []Group, all []Target) func(name string) int {
	isName := map[string]bool{}
	for i := range all {
		isName[all[i].Name] = true
	}
	type pattern struct {
		group   int
		matches func(string) bool
	}
	var patterns []pattern
	byName := map[string]int{}
	for i := range groups {
		for _, edge := range groups[i].Edges {
			if strings.Contains(edge, "*") && !isName[edge] {
				patterns = append(patterns, pattern{i, Matcher(edge, false)})
			} else if _, earlier := byName[edge]; !earlier {
				byName[edge] = i
			}
		}
	}
	return func(name string) int {
		named, ok := byName[name]
		if i := slices.IndexFunc(patterns, func(p pattern) bool { return (!ok || p.group < named) && p.matches(name) }); i >= 0 {
			return patterns[i].group
		}
		if !ok {
			return -1
		}
		return named
	}
}

// Word returns what {name} stands for at the target, or the name from which that is made.
func (t *Target) Word() string { return cmp.Or(t.Token, t.Name) }

// Verbatim reports whether the target's exports have a name that is no subject token. Another spelling would
// change its subjects and the IDs of its rows.
func (t *Target) Verbatim() bool {
	has := func(text string) bool { return strings.Contains(text, t.Name) }
	return t.Token == "" && plan.Token(t.Name) != t.Name &&
		(slices.ContainsFunc(t.Streams, has) || slices.ContainsFunc(t.Exports, func(x plan.Export) bool { return has(x.Prefix) || has(x.String()) }))
}

// For returns the rights that the group gives a target. It keeps the target's spelling of what does not change.
// word is [Target.Word], or a new token.
func (g *Group) For(t *Target, word string) (next Rights, err error) {
	has := t.Meaning()
	if plan.HasPlaceholder(has) && g.Meaning() == has { // a stored plan may have {name} literally
		return t.Rights, nil
	}
	if word == t.Name && t.Verbatim() {
		next, err = g.ExpandVerbatim(word)
	} else {
		next, err = g.Expand(word)
	}
	if err != nil || next.Meaning() == has {
		return t.Rights, err
	}
	for i := range next.Exports {
		x, former := &next.Exports[i], first(t.Exports, sameExport(next.Exports[i]))
		if x.Keep.Value() == former.Keep.Value() {
			x.Keep = former.Keep
		}
	}
	next.Token, next.Changed = t.Token, t.Changed
	next.Prefix = next.FirstPrefix()
	next.PermitExports()
	return next, nil
}

// FirstPrefix returns the prefix for later entries of rights that come from a group.
func (r *Rights) FirstPrefix() string {
	return cmp.Or(r.DefaultPrefix(), first(r.Live, func(l plan.Live) bool { return l.Prefix != "" }).Prefix)
}

// Fits reports whether the target has what the group would give it.
func (g *Group) Fits(t *Target) bool {
	next, err := g.For(t, t.Word())
	return err == nil && next.equal(&t.Rights)
}

// Essence returns a copy of the rights with only what a fleet file says about them.
func (r *Rights) Essence() Rights {
	out := Rights{Account: r.Account, Streams: r.Streams, Plan: *r.Clone(), Extra: r.Extra, Expect: maps.Clone(r.Expect)}
	out.Changed = time.Time{}
	drop(&out.Streams, r.Fills)
	maps.DeleteFunc(out.Expect, func(to string, _ plan.Expect) bool { return to != "" && !r.Fills(to) })
	for i := range out.Exports {
		out.Exports[i].ExportSettings = out.Exports[i].Canonical()
	}
	return out
}

// Meaning is equal for rights that differ only in order and spelling.
func (r *Rights) Meaning() string { return strings.Join(r.Terms(), "\n") }

// Terms has a text for each entry, option and right of the [Rights.Essence], in a fixed order.
func (r *Rights) Terms() []string {
	e := r.Essence()
	terms := append(e.Lines(), "account "+e.Account)
	add := func(entry string, options any) {
		terms = append(terms, entry)
		for key, value := range Settings(options) {
			terms = append(terms, fmt.Sprintf("%s %s %#v", entry, key, value))
		}
	}
	for _, x := range e.Exports {
		slices.Sort(x.Subjects)
		slices.Sort(x.Except)
		add("export "+x.String(), x)
	}
	for _, i := range e.Imports {
		add("import "+i.Stream, i)
	}
	for _, l := range e.Live {
		add(l.String()+" "+l.Prefix, l)
	}
	add("link", plan.Plan{Manage: e.Manage, HubAPI: e.HubAPI, Linger: e.Linger})
	add("link", e.Budget)
	terms = append(terms, e.Clients.Lines()...)
	slices.Sort(terms)
	return slices.Compact(terms)
}

// Settings yields the fields of a plan's entry that are set, by their keys.
func Settings(entry any) iter.Seq2[string, any] {
	return func(yield func(string, any) bool) {
		v := reflect.ValueOf(entry)
		for _, field := range reflect.VisibleFields(v.Type()) {
			key, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			value := v.FieldByIndex(field.Index)
			unset := value.IsZero() || value.Kind() == reflect.Slice && value.Len() == 0
			if !field.Anonymous && !unset && !yield(key, value.Interface()) {
				return
			}
		}
	}
}

// PlansFor reports whether a group, an edge or an open invitation is meant to fill a stream.
func (r *Registry) PlansFor(account, stream string) bool {
	fills := func(rights *Rights) bool {
		return rights.Account == account && (rights.Fills(stream) || slices.Contains(rights.Streams, stream))
	}
	groups, targets := r.Fleet()
	return slices.ContainsFunc(groups, func(g Group) bool { return fills(&g.Rights) }) ||
		slices.ContainsFunc(targets, func(t Target) bool { return fills(&t.Rights) })
}

// PlannedStreams returns the streams that groups, invitations and edges export to, or import.
func (r *Registry) PlannedStreams() map[accounts.StreamID]bool {
	s, streams := r.state.Load(), map[accounts.StreamID]bool{}
	add := func(rights *Rights) {
		account := cmp.Or(rights.Account, accounts.Global)
		for _, x := range plan.WithUnreduced(rights.Exports) {
			streams[accounts.StreamID{Account: account, Name: x.To}] = true
		}
		for _, im := range rights.Imports {
			streams[accounts.StreamID{Account: account, Name: im.Stream}] = true
		}
	}
	for i := range s.fleet.groups {
		add(&s.fleet.groups[i].Rights)
	}
	for _, d := range s.devices.all() {
		if d.Revoked.IsZero() {
			add(&d.Rights)
		}
	}
	for _, i := range s.invitations.all() {
		add(&i.Rights)
	}
	return streams
}
