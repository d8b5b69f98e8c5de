package subject

import (
	"slices"
	"testing"
)

// Sets of one pattern agree with the list of their literal subjects.
func TestLeadingWildcardsAgainstAList(t *testing.T) {
	var literals []string
	var sets []Set
	for _, first := range []string{"a", "z", "$K", "_I"} {
		literals = append(literals, first, first+".a", first+".z", first+".a.a")
	}
	for _, p := range []string{">", "*", "*.>", "*.a", "a.>", "a", "$K.>", "_I.a"} {
		sets = append(sets, SetOf(p), Captured([]string{p}, nil))
	}
	has := func(s Set, lit string) bool {
		return Matches(s.Subjects[0], lit) && (!s.SkipsInternal || s.Subjects[0][0] == lit[0] || lit[0] >= 'a')
	}
	for _, s := range sets {
		for _, o := range sets {
			overlaps := slices.ContainsFunc(literals, func(l string) bool { return has(s, l) && has(o, l) })
			covers := !slices.ContainsFunc(literals, func(l string) bool { return !has(s, l) && has(o, l) })
			if s.Overlaps(o) != overlaps || s.Covers(o) != covers || s.Contests(o) != (overlaps && s.Yields() == o.Yields()) {
				t.Errorf("%#v and %#v", s, o)
			}
			for _, l := range literals {
				yielded := s.Yields() && !LeadingWildcard(o.Subjects[0]) && has(o, l)
				if In(s.YieldTo(o.Subjects), l) != (has(s, l) && !yielded) {
					t.Errorf("%s in %#v beside %v", l, s, o)
				}
			}
		}
	}
}
