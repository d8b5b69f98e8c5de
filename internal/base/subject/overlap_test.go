package subject

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	_ "petiole/internal/testkit/seeded"
)

// The index reports the same overlaps as comparing the pattern with each subject one by one.
func TestIndexOverlaps(t *testing.T) {
	pattern := rapid.StringMatching(`([a-l*]\.){0,3}[a-l*>]`)
	rapid.Check(t, func(t *rapid.T) {
		var x Index[int]
		held := rapid.SliceOfN(pattern, 0, 40).Draw(t, "held")
		for i, s := range held {
			if err := x.Insert(s, "", i); err != nil {
				t.Fatal(err)
			}
		}
		for _, p := range rapid.SliceOfN(pattern, 20, 20).Draw(t, "asked") {
			want := slices.ContainsFunc(held, func(s string) bool { return Overlaps(s, p) })
			if got := x.Overlaps(p); got != want {
				t.Fatalf("%s overlaps %v: %v, want %v", p, held, got, want)
			}
			x.Overlapping(p, func(found []int) {
				for i, s := range held {
					if at := slices.Index(found, i); (at >= 0) != Overlaps(s, p) || slices.Contains(found[at+1:], i) {
						t.Fatalf("of %v, those at %v overlap %s", held, found, p)
					}
				}
			})
		}
	})
}
