package subject

import (
	"slices"
	"strings"
)

// Set is the subjects that match a pattern of Subjects, and none of Except. The zero value is empty.
//
// Exceptions count one by one: "a.*" and "a.*.>" together are not seen to cover "a.>". So
// [Set.Overlaps] may err towards true, and [Set.Covers] towards false.
type Set struct {
	Subjects []string
	Except   []string
	// SkipsInternal makes a leading wildcard in Subjects match no [Internal] subject; see [Captured].
	SkipsInternal bool
}

// SetOf returns a set without exceptions.
func SetOf(patterns ...string) Set { return Set{Subjects: patterns} }

// In reports whether the literal subject lit is in the set.
func In[L Chars](s Set, lit L) bool {
	return MatchesAny(s.Subjects, lit) && !LeftOut(s, lit)
}

// LeftOut reports whether the set lacks the literal subject lit, although one of its Subjects matches it.
func LeftOut[L Chars](s Set, lit L) bool {
	spells := func(p string) bool { return !LeadingWildcard(p) && Matches(p, lit) }
	return MatchesAny(s.Except, lit) || s.SkipsInternal && Internal(lit) && !slices.ContainsFunc(s.Subjects, spells)
}

// Names reports whether pattern lies within one of the set's Subjects, and within no exception.
func (s Set) Names(pattern string) bool {
	has := func(p string) bool { return Subset(pattern, p) && !(s.skipsFor(p) && Internal(pattern)) }
	return slices.ContainsFunc(s.Subjects, has) && !Within(pattern, s.Except)
}

// MatchesAny reports whether one of the patterns matches the literal subject lit.
func MatchesAny[L Chars](patterns []string, lit L) bool {
	for _, p := range patterns {
		if Matches(p, lit) {
			return true
		}
	}
	return false
}

// Within reports whether pattern is a subset of one of the patterns in list.
func Within(pattern string, list []string) bool {
	return slices.ContainsFunc(list, func(p string) bool { return Subset(pattern, p) })
}

// Overlaps reports whether some subject is in both sets.
func (s Set) Overlaps(o Set) bool {
	return slices.ContainsFunc(Intersection(s.Subjects, o.Subjects), func(p string) bool {
		return s.Names(p) && o.Names(p)
	})
}

// Covers reports whether every subject of o is in s.
func (s Set) Covers(o Set) bool {
	outside := func(p string) bool { return (!s.Names(p) || s.skipsFor(p) && !o.SkipsInternal) && !Within(p, o.Except) }
	return !slices.ContainsFunc(o.Subjects, outside) && !o.Overlaps(SetOf(s.Except...))
}

// Holes returns the exceptions, cut to fit the subjects, and sorted.
func (s Set) Holes() []string {
	holes := Intersection(s.Subjects, s.Except)
	slices.Sort(holes)
	return slices.Compact(holes)
}

// Part returns the set of the given patterns, with the exceptions of s cut to fit them.
func (s Set) Part(patterns ...string) Set {
	s.Subjects = patterns
	s.Except = s.Holes()
	return s
}

// Equal reports whether both sets have the same patterns in the same order.
func (s Set) Equal(o Set) bool {
	return slices.Equal(s.Subjects, o.Subjects) && slices.Equal(s.Except, o.Except)
}

// String returns a text such as "plant.>, pos.> except plant.vib.>".
func (s Set) String() string {
	text := strings.Join(s.Subjects, ", ")
	if len(s.Except) > 0 {
		text += " except " + strings.Join(s.Except, ", ")
	}
	return text
}

// Intersection returns patterns for the subjects that both lists match.
func Intersection(a, b []string) (both []string) {
	for _, x := range a {
		for _, y := range b {
			if Overlaps(x, y) {
				both = append(both, Intersect(x, y))
			}
		}
	}
	return both
}

// Intersect returns the pattern of the subjects that two overlapping patterns both match.
func Intersect(a, b string) string {
	x, y := strings.Split(a, "."), strings.Split(b, ".")
	for i := range min(len(x), len(y)) {
		switch {
		case x[i] == ">":
			return strings.Join(append(x[:i], y[i:]...), ".")
		case y[i] == ">":
			return strings.Join(x, ".")
		case x[i] == "*":
			x[i] = y[i]
		}
	}
	return strings.Join(x, ".")
}
