package sources

import (
	"slices"
	"time"

	"petiole/internal/fleet/rule"
)

const (
	expiry    = int64(30 * rule.Day) // of a silent source, without expect_each
	fullLasts = int64(rule.Day)
	maxNames  = 5
)

// Judge finds the sources and fields that are overdue. Call it before the first message, and then every few
// seconds. now is in the edge's time zone. The table must have had all messages from before horizon.
func (t *Table) Judge(now, horizon time.Time) {
	if step := now.UnixNano() - t.now; max(step, -step) > clockSlack {
		t.start = now.UnixNano()
	}
	t.now = now.UnixNano()
	applies := t.each.Within > 0 && t.each.Applies(now)
	review := func(alarm *bool, since int64) {
		was := *alarm
		switch {
		case !applies:
			*alarm = false
		case was:
			*alarm = t.isAhead(since) || t.each.Missed(time.Unix(0, since), now)
		default:
			if since < t.start || t.isAhead(since) { // the edge has not been listening
				since = t.start
			}
			*alarm = t.each.Missed(time.Unix(0, since), now) && horizon.Sub(time.Unix(0, since)) >= t.each.Within
		}
		if *alarm != was {
			t.unsaved = News
		}
	}
	for _, s := range t.byName {
		if t.each.Within == 0 && t.now-s.last > expiry {
			t.remove(s)
		} else if s.learnt() {
			review(&s.quiet, s.usable)
		}
		for i := range s.fields {
			if f := &s.fields[i]; f.absent() {
				review(&f.overdue, f.at)
			} else if f.overdue || f.blankFor(t.each.Within, s.usable) {
				review(&f.overdue, f.blankSince)
			}
		}
	}
}

// Summary says which sources of an export need a look. It stays the same while they do, so it costs an idle link
// nothing. A Summary is never changed.
type Summary struct {
	Known    int   `json:"known"` // all sources
	Quiet    Group `json:"quiet,omitzero"`
	Unusable Group `json:"unusable,omitzero"`
	Absent   Group `json:"absent,omitzero"`   // they omit a field that they have omitted before or never had, which is only a note
	Full     bool  `json:"full,omitempty"`    // expect_each cannot watch all sources
	Private  bool  `json:"private,omitempty"` // see [Table.Private]
}

// Group counts the sources that have one problem.
type Group struct {
	Count int      `json:"count"`
	Names []string `json:"names,omitempty"` // the first few; see [Shorten]
	// These describe the first source: the time of its last usable message, or the field that it lacks.
	Since time.Time `json:"since,omitzero"`
	Field string    `json:"field,omitempty"`
	Never bool      `json:"never,omitempty"` // it has never had that field
}

func (g *Group) add(name string, since time.Time, field string, never bool) {
	g.Count++
	i, _ := slices.BinarySearch(g.Names, name)
	g.Names = slices.Insert(g.Names, i, name)[:min(g.Count, maxNames)]
	if i == 0 {
		g.Since, g.Field, g.Never = since, field, never
	}
}

// Summary returns the result of the last judgement, or nil if all is well.
func (t *Table) Summary() *Summary {
	sum := Summary{Known: len(t.byName), Full: t.each.Within > 0 && t.fullAt != 0 && t.now-t.fullAt < fullLasts, Private: t.Private()}
	peers := t.peers()
	for _, s := range t.byName {
		if s.quiet {
			sum.Quiet.add(s.name, timeOf(s.usable), "", false)
		}
		switch lacks, omits, never := t.gaps(s, peers); {
		case lacks != nil:
			sum.Unusable.add(s.name, time.Time{}, lacks[0], s.hasNoField())
		case omits != nil:
			sum.Absent.add(s.name, time.Time{}, omits[0], false)
		case never != nil:
			sum.Absent.add(s.name, time.Time{}, never[0], true)
		}
	}
	if sum.Quiet.Count+sum.Unusable.Count+sum.Absent.Count == 0 && !sum.Full {
		return nil
	}
	return sum.MapTexts(Shorten)
}

// gaps returns a source's absent fields: those that fail the check, the others that it once had, and those that
// only its peers have.
func (t *Table) gaps(s *machineState, p peers) (lacks, omits, never []string) {
	for i := range s.fields {
		switch f := &s.fields[i]; {
		case f.fails():
			lacks = append(lacks, t.fields[i])
		case f.absent():
			omits = append(omits, t.fields[i])
		case f.never() && p.fields&(1<<i) != 0:
			never = append(never, t.fields[i])
		}
	}
	if s.hasNoField() && p.resemble(s) {
		return never, nil, nil
	}
	return lacks, omits, never
}

func (s *Summary) groups() [3]*Group { return [...]*Group{&s.Quiet, &s.Unusable, &s.Absent} }

// MapTexts returns a copy whose names and fields have gone through change.
func (s Summary) MapTexts(change func(string) string) *Summary {
	for _, g := range s.groups() {
		g.Names, g.Field = slices.Clone(g.Names[:min(len(g.Names), maxNames)]), change(g.Field)
		for i, name := range g.Names {
			g.Names[i] = change(name)
		}
	}
	return &s
}

// WithoutNames returns a copy that has only counts.
func (s Summary) WithoutNames() *Summary {
	for _, g := range s.groups() {
		*g = Group{Count: g.Count, Never: g.Never}
	}
	return &s
}

// HasNames reports whether the summary, which may be nil, names a source.
func (s *Summary) HasNames() bool {
	return s != nil && len(s.Quiet.Names)+len(s.Unusable.Names)+len(s.Absent.Names) > 0
}

// Alarms says which problems of the summary, which may be nil, fail the check.
func (s *Summary) Alarms() (kinds [3]bool) {
	if s == nil {
		return kinds
	}
	return [...]bool{s.Quiet.Count > 0, s.Unusable.Count > 0, s.Full}
}

// Outdates reports whether several sources of a problem have recovered since the former summary, among them the
// one that its advice names. A single unsteady source never causes that. Both summaries may be nil.
func (s *Summary) Outdates(former *Summary) bool {
	outdates := func(is, was Group) bool {
		return is.Count+1 < was.Count && len(was.Names) > 0 && !slices.Contains(is.Names, was.Names[0])
	}
	return s != nil && former != nil && (outdates(s.Quiet, former.Quiet) || outdates(s.Unusable, former.Unusable))
}

func timeOf(nanos int64) time.Time {
	if nanos == 0 {
		return time.Time{}
	}
	return time.Unix(0, nanos).Truncate(time.Second).UTC()
}
