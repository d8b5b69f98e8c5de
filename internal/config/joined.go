package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"petiole/internal/base/saved"
	"petiole/internal/base/subject"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
)

// JoinedFile is the file in an edge's store directory that records the hub that it has joined.
const JoinedFile = "joined.conf"

// Joined parses the contents of [JoinedFile]: the connection to the hub, and the exports from the
// invitation. name is the file name for error messages.
func Joined(name string, text []byte) (*Uplink, []Export, error) {
	if isUTF16(text) {
		return nil, nil, &Error{Problems: []*Problem{utf16Problem(name)}}
	}
	tree, problem := parseText(name, string(saved.Text(text)))
	if problem != nil {
		return nil, nil, &Error{Problems: []*Problem{problem}}
	}
	c := Default()
	var edge string
	d := &decoder{program: Edge, keepCommas: true, planned: true}
	top := value{raw: tree, file: name}
	d.block(top, []key{
		{names: []string{"name"}, accepts: "the edge's name at the hub", set: nonEmpty(&edge)},
		{names: []string{"hub"}, accepts: "a block { urls, tls }", set: c.uplink},
		{names: []string{"exports"}, accepts: "a list of { stream: NAME, to: NAME }", set: c.exports},
	})
	if c.Uplink == nil && len(d.problems) == 0 {
		d.fail(top, "hub is missing", "", "join the hub again")
	}
	if len(d.problems) > 0 {
		return nil, nil, (&Error{Problems: d.problems}).sorted()
	}
	c.Uplink.Name, c.Uplink.NameToken, c.Uplink.JoinID = edge, invite.NameToken(text), invite.JoinID(text)
	c.Uplink.NoResend = invite.NoResend(text)
	return c.Uplink, c.Exports, nil
}

// Join sets the uplink of c to the hub that the edge has joined, and adds the exports from that
// hub's invitation. file names their source in messages. If such an export conflicts with one that
// c already has, the one in c wins and a warning is added. Join returns the invitation's exports
// that are disabled for that reason, wholly or in part.
func (c *Config) Join(file string, up *Uplink, exports []Export) (off []plan.Refusal) {
	c.Uplink = up
	for i := range c.Exports {
		if up != nil && up.Name != "" {
			c.Exports[i].Prefix = ExpandPrefix(c.Exports[i].Prefix, cmp.Or(up.NameToken, up.Name))
		}
	}
	own := slices.Clone(c.Exports)
	warn := func(what, remedy string) {
		c.Warnings = append(c.Warnings, &Problem{File: file, Key: "exports", What: what, Remedy: remedy})
	}
	for i, invited := range exports {
		refuse := func(what, remedy string) {
			warn(what, remedy)
			off = append(off, plan.Refusal{Entry: "export " + exports[i].planned().String(), Reason: what})
		}
		// A merge would widen a rule, or send its readings.
		if err := invited.CheckRule(c.Exports); err != nil && !slices.ContainsFunc(own, invited.sameRule) {
			what, _, _ := strings.Cut(err.Error(), "; ")
			refuse(fmt.Sprintf("the invitation's export to %q is off, because the configuration takes precedence: %s", invited.To, what),
				"remove one of the exports from the plan or from the configuration")
			continue
		}
		twin := slices.IndexFunc(own, func(e Export) bool {
			return e.Account == invited.Account && e.Stream == invited.Stream && (e.Stream != "" || e.To == invited.To)
		})
		if twin >= 0 && own[twin].To != invited.To {
			refuse(fmt.Sprintf("the invitation exports stream %q to %q, and the configuration to %q, which takes precedence", invited.Stream, invited.To, own[twin].To),
				"remove that export from the configuration to have the invitation's")
			continue
		}
		invited.Subjects = slices.DeleteFunc(slices.Clone(invited.Subjects), func(subj string) bool {
			part := invited.Set().Part(subj)
			if twin >= 0 && !joinable(part, own[twin].Set()) {
				refuse(fmt.Sprintf("the invitation's export of %s to %q is off, because the configuration's differs in its exceptions", show(subj), invited.To),
					"give both the same `except`, or remove that export from the configuration")
				return true
			}
			for i, e := range own {
				for _, other := range e.Subjects {
					nested := subject.Subset(subj, other) || subject.Subset(other, subj)
					clashes := part.Contests(e.Set().Part(other))
					if i == twin {
						clashes = !nested && part.Overlaps(e.Set().Part(other))
					}
					if e.Account == invited.Account && clashes {
						refuse(fmt.Sprintf("the invitation's export of %s to %q is off, because the configuration exports %s to %q", show(subj), invited.To, show(other), e.To),
							"remove the overlapping subject from the configuration, or name all that is to be exported there")
						return true
					}
				}
			}
			return false
		})
		if len(invited.Subjects) < len(exports[i].Subjects) {
			invited.Except = invited.Set().Holes()
		}
		switch {
		case twin >= 0:
			c.Exports[twin].merge(&invited, warn)
		case invited.Stream != "" || len(invited.Subjects) > 0:
			c.Exports = append(c.Exports, invited)
		}
	}
	return off
}

// joinable reports whether neither set takes what the other leaves out. One export can then have the
// subjects and the exceptions of both.
func joinable(a, b subject.Set) bool {
	return !a.Overlaps(subject.SetOf(b.Holes()...)) && !b.Overlaps(subject.SetOf(a.Holes()...))
}

// merge combines e, a configured export, with an invitation's export that has the same target
// stream at the hub. Their subjects must be disjoint, or one must contain the other. The
// invitation's prefix and origin are kept. The configured retention settings win, except that
// neither export may shorten the retention of subjects that only the other one names.
func (e *Export) merge(invited *Export, warn func(what, remedy string)) {
	within := func(subj string, list []string) bool { return subject.Captured(list, nil).Names(subj) }
	added := slices.DeleteFunc(slices.Clone(invited.Subjects), func(subj string) bool { return within(subj, e.Subjects) })
	extra := slices.ContainsFunc(e.Subjects, func(subj string) bool { return !within(subj, invited.Subjects) })
	e.Except = slices.Compact(slices.Sorted(slices.Values(slices.Concat(e.Set().Holes(), invited.Set().Holes()))))
	e.Subjects = slices.Concat(added, slices.DeleteFunc(slices.Clone(e.Subjects), func(subj string) bool { return within(subj, added) }))
	differs := func(key string, counts any) {
		warn(fmt.Sprintf("the invitation and the configuration export to %q with a different %s; %s applies to both", e.To, key, show(fmt.Sprint(counts))),
			"use the same in both, or export to another stream of the hub")
	}
	switch {
	case invited.Prefix != "" && e.Prefix != "" && e.Prefix != invited.Prefix:
		differs("prefix", invited.Prefix)
	case invited.Prefix == "" && e.Prefix != "" && len(added) > 0:
		differs("prefix", e.Prefix)
	}
	merged := e.Or(invited.ExportSettings)
	merged.Prefix = cmp.Or(invited.Prefix, e.Prefix)
	if len(added) > 0 && invited.CaptureKeep() > e.CaptureKeep() {
		merged.Keep = invited.Keep
	} else if len(added) > 0 && e.CaptureKeep() > invited.CaptureKeep() {
		merged.Keep = e.Keep
	}
	switch {
	case e.OnFull == plan.DropOldest && invited.OnFull != e.OnFull && len(added) > 0:
		merged.OnFull = invited.OnFull
		differs("on_full", cmp.Or(invited.OnFull, "the default"))
	case e.OnFull == "" && invited.OnFull == plan.DropOldest && extra:
		merged.OnFull = ""
		differs("on_full", "the default")
	}
	e.ExportSettings = merged
}
