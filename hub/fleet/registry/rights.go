package registry

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/sync/auth"
)

// Rights are the permissions and settings of an invited edge. Treat stored Rights as immutable.
type Rights struct {
	Account string   `json:"account,omitempty"` // the hub account that the edge writes to; empty: the global account
	Streams []string `json:"streams,omitempty"` // the hub's streams that the edge may write to; "*" matches any characters
	// Plan is the configuration that the hub sends to the edge. The struct is embedded so that its
	// exports have the JSON key under which they are stored.
	plan.Plan
	Extra  plan.Rights `json:"extra,omitzero"`   // further rights, beyond those that the edge needs to carry out Plan
	Prefix string      `json:"prefix,omitempty"` // the default subject prefix for exports and live subjects that are added to these rights later
	// Expect is as in [petiole/internal/fleet.Edge].
	Expect map[string]plan.Expect `json:"expect,omitempty"`
	// Token is what {name} stands for, if the edge's name does not give a usable token by itself.
	Token string `json:"token,omitempty"`
}

// ExportsOnly reports whether the rights have nothing beyond exports and writable streams.
func (r *Rights) ExportsOnly() bool { return r.OnlyExports() && r.Extra.IsZero() }

// Empty reports whether the rights permit nothing.
func (r *Rights) Empty() bool { return len(r.Streams)+len(r.Exports) == 0 && r.ExportsOnly() }

// DefaultPrefix returns the subject prefix for exports and live subjects that are added to the
// rights later. Stored rights may lack the field Prefix, and then the
// prefix is taken from their exports.
func (r *Rights) DefaultPrefix() string {
	if len(r.Exports) == 0 {
		return r.Prefix
	}
	return cmp.Or(r.Prefix, r.Exports[0].Prefix)
}

// PermitExports adds the target stream of each export to the streams that the edge may write.
func (r *Rights) PermitExports() {
	r.Streams = slices.Clone(r.Streams)
	for _, x := range plan.WithUnreduced(r.Exports) {
		if !(&auth.Identity{Streams: r.Streams}).MayWrite(x.To) {
			r.Streams = append(r.Streams, x.To)
		}
	}
}

// Expand returns a deep copy of the rights, in which the placeholders are replaced with the values
// for the named edge.
func (r *Rights) Expand(name string) (Rights, error) {
	return r.Rewrite(func(text string) (string, error) { return plan.Expand(text, name) })
}

// Rewrite returns a deep copy of the rights without Token. It passes each text that may have placeholders through f.
func (r *Rights) Rewrite(f func(string) (string, error)) (Rights, error) {
	p, err := r.Plan.Rewrite(f)
	if err != nil {
		return Rights{}, err
	}
	one := func(text string) string {
		text, failure := f(text)
		err = cmp.Or(err, failure)
		return text
	}
	all := func(texts []string) (out []string) {
		for _, t := range texts {
			out = append(out, one(t))
		}
		return out
	}
	out := Rights{Account: r.Account, Streams: all(r.Streams), Plan: *p, Prefix: one(r.Prefix)}
	out.Extra.Publish.Allow, out.Extra.Subscribe.Allow = all(r.Extra.Publish.Allow), all(r.Extra.Subscribe.Allow)
	for _, i := range r.Extra.Read {
		out.Extra.Read = append(out.Extra.Read, plan.Import{Stream: one(i.Stream), Filter: one(i.Filter)})
	}
	if len(r.Expect) > 0 {
		out.Expect = map[string]plan.Expect{}
		for to, e := range r.Expect {
			out.Expect[one(to)] = e
		}
	}
	return out, err
}

// ExpandVerbatim is [Rights.Expand] with the name unchanged, and not as a subject token. Invitations with only
// exports take names so, and installations have streams and subjects that were named that way.
func (r *Rights) ExpandVerbatim(name string) (Rights, error) {
	number := NumberOf(name)
	return r.Rewrite(func(text string) (string, error) {
		if number == "" && strings.Contains(text, "{n}") {
			return "", fmt.Errorf("{n} needs --count, or a name that ends with a number, and %q does not: use {name}", name)
		}
		return ExpandVerbatim(text, name), nil
	})
}

// ExpandVerbatim is [Rights.ExpandVerbatim] for one text.
func ExpandVerbatim(text, name string) string {
	return strings.ReplaceAll(strings.ReplaceAll(text, "{n}", NumberOf(name)), "{name}", name)
}

// NumberOf returns the digits that end a name.
func NumberOf(name string) string { return name[len(strings.TrimRight(name, "0123456789")):] }

// Validate checks the fields Plan and Extra.
func (r *Rights) Validate() error {
	if err := cmp.Or(r.Plan.Validate(), r.Extra.Validate()); err != nil {
		return err
	}
	for i, x := range r.Exports {
		for _, other := range r.Exports[:i] {
			if other.To == x.To && other.Prefix != x.Prefix { // the hub enforces one prefix for each stream
				return fmt.Errorf("the exports %q and %q go to one stream, so they need the same prefix; set both in one command", other, x)
			}
		}
	}
	return nil
}

// Lines returns one line of text for each right that the edge has in addition to what its plan
// implies.
func (r *Rights) Lines() (lines []string) {
	add := func(kind string, items ...string) {
		for _, item := range items {
			lines = append(lines, kind+" "+item)
		}
	}
	add("write", r.Streams...)
	add("publish", r.Extra.Publish.Allow...)
	add("subscribe", r.Extra.Subscribe.Allow...)
	for _, i := range r.Extra.Read {
		add("read", i.String())
	}
	for _, to := range slices.Sorted(maps.Keys(r.Expect)) {
		add("expect", r.Expect[to].String()+" for "+cmp.Or(to, "any stream"))
	}
	return lines
}

// InheritExpect gives each export that has got another target the expectation that it had among
// the exports before.
func (r *Rights) InheritExpect(before []plan.Export, expected map[string]plan.Expect) {
	for _, old := range before {
		e, ok := expected[old.To]
		excepted := subject.SetOf(first(r.Exports, sameExport(old)).Except...) // a part may be quiet while the whole is not
		for _, x := range r.Exports {
			if _, own := r.Expect[x.To]; ok && !own && x.Conflicts(old) && !excepted.Overlaps(x.Set()) {
				r.SetExpect(&e, []string{x.To})
			}
		}
	}
}

// SetExpect sets the expectation for exports to these streams, or without any for the whole edge.
// The zero value removes it, for the whole edge with those of all streams. SetExpect also removes the
// expectations for streams that the edge may no longer write. e may be nil.
func (r *Rights) SetExpect(e *plan.Expect, streams []string) {
	all := map[string]plan.Expect{}
	if e == nil || *e != (plan.Expect{}) || len(streams) > 0 {
		maps.Copy(all, r.Expect)
	}
	if len(streams) == 0 {
		streams = []string{""}
	}
	for _, to := range streams {
		if e != nil {
			all[to] = *e
		}
	}
	maps.DeleteFunc(all, func(to string, e plan.Expect) bool {
		return e == plan.Expect{} || to != "" && !(&auth.Identity{Streams: r.Streams}).MayWrite(to)
	})
	r.Expect = nil
	if len(all) > 0 {
		r.Expect = all
	}
}

// Warnings describes the entries that may not do what the operator means, unless before has them too.
func (r *Rights) Warnings(before *Rights) []string {
	all := func(r *Rights) []string {
		return slices.Concat(r.doubledPrefixes(), r.unstoredEntries(), r.wildcardWarnings())
	}
	known := all(before)
	return slices.DeleteFunc(all(r), func(w string) bool { return slices.Contains(known, w) })
}

// unstoredEntries warns of each entry that brings down subjects of an export.
func (r *Rights) unstoredEntries() (warnings []string) {
	for _, l := range r.Live {
		exported := func(x plan.Export) bool { return x.Set().Contests(subject.SetOf(l.Subject())) }
		if !l.IsUp() && slices.ContainsFunc(r.Exports, exported) {
			warnings = append(warnings, fmt.Sprintf("%q overlaps an export, so on those subjects it reaches the edge's subscribers but no stream; to store it, use other subjects", l.String()))
		}
	}
	return warnings
}

func (r *Rights) doubledPrefixes() (warnings []string) {
	check := func(prefix, subj string) {
		if rest, ok := strings.CutPrefix(subj, prefix+"."); ok {
			warnings = append(warnings, fmt.Sprintf("%s is %s.%s at the hub, because the hub adds the prefix; you may mean %s", subj, prefix, subj, rest))
		}
	}
	for _, l := range r.Live {
		check(l.Prefix, l.Subject())
	}
	for _, x := range r.Exports {
		for _, s := range x.Subjects {
			check(x.Prefix, s)
		}
	}
	return warnings
}
