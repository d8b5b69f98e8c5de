package subject

import (
	"slices"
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
		s := Set{patterns.Draw(t, "s"), patterns.Draw(t, "s except")}
		o := Set{patterns.Draw(t, "o"), patterns.Draw(t, "o except")}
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
