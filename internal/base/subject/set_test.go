package subject

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestSetAgreesWithItsMembers(t *testing.T) {
	patterns := rapid.SliceOfN(rapid.SampledFrom([]string{">", "a", "a.>", "b.>", "*.a", "a.a", "a.b.>", "a.*.a", "*.b.>", "a.b.a"}), 0, 2)
	literals := []string{"a", "b", "c"}
	for i := 0; NumTokens(literals[i]) < 4; i++ {
		literals = append(literals, literals[i]+".a", literals[i]+".b", literals[i]+".c")
	}
	rapid.Check(t, func(t *rapid.T) {
		s := Set{Subjects: patterns.Draw(t, "s"), Except: patterns.Draw(t, "s except")}
		o := Set{Subjects: patterns.Draw(t, "o"), Except: patterns.Draw(t, "o except")}
		if want := slices.ContainsFunc(literals, func(l string) bool { return In(s, l) && In(o, l) }); s.Overlaps(o) != want {
			t.Fatalf("Overlaps is %v", !want)
		}
		if want := !slices.ContainsFunc(literals, func(l string) bool { return !In(s, l) && In(o, l) }); s.Covers(o) != want {
			t.Fatalf("Covers is %v", !want)
		}
		if part := s.Part(s.Subjects...); slices.ContainsFunc(literals, func(l string) bool { return In(s, l) != In(part, l) }) {
			t.Fatalf("the whole as a part is %v", part)
		}
	})
}

func TestIntersection(t *testing.T) {
	for pair, want := range map[[2]string]string{
		{"a.>", "a.b.*"}: "a.b.*", {"a.b.*", "a.>"}: "a.b.*", {"*.b", "a.*"}: "a.b", {"*.>", "a.*.c"}: "a.*.c", {"a.*", ">"}: "a.*",
		{"*.b.>", "a.>"}: "a.b.>", {"a", "b"}: "", {"a b", "*"}: "a b",
	} {
		if got := strings.Join(Intersection(strings.Fields(pair[0]), strings.Fields(pair[1])), " "); got != want {
			t.Errorf("%q: %q, want %q", pair, got, want)
		}
	}
}
