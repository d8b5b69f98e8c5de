package memtable

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"petiole/storage"
)

// The cached search gives the same result as matching each name, even when subjects are added
// later.
func TestSelected(t *testing.T) {
	token := rapid.SampledFrom([]string{"a", "b", "ab", "k7", "k77", "a-long-token"})
	name := rapid.Custom(func(t *rapid.T) string {
		return strings.Join(rapid.SliceOfN(token, 1, 4).Draw(t, "tokens"), ".")
	})
	part := rapid.SampledFrom([]string{"a", "b", "ab", "k7", "a-long-token", "*", "*", "*"})
	rapid.Check(t, func(t *rapid.T) {
		pattern := strings.Join(rapid.SliceOfN(part, 1, 4).Draw(t, "pattern"), ".")
		if rapid.Bool().Draw(t, "tail") {
			pattern += ".>"
		}
		var c matchCache
		var list []*subj
		for range 3 {
			block := rapid.SliceOfN(name, 1, 40).Draw(t, "names")
			for range 1 + minNameScan/len(block) {
				for _, n := range block {
					list = append(list, &subj{name: n, id: uint64(len(list))})
				}
			}
			var want []*subj
			for _, s := range list {
				if storage.MatchSubject(pattern, s.name) {
					want = append(want, s)
				}
			}
			got := slices.Clone(c.selected(pattern, list, 1))
			if slices.SortFunc(got, func(a, b *subj) int { return cmp.Compare(a.id, b.id) }); !slices.Equal(got, want) {
				t.Fatalf("%s selects %d of %d subjects, want %d", pattern, len(got), len(list), len(want))
			}
		}
	})
}

// BenchmarkSelected matches a new pattern against a million subjects in each iteration.
func BenchmarkSelected(b *testing.B) {
	var c matchCache
	list := make([]*subj, 1_000_000)
	for i := range list {
		list[i] = &subj{name: fmt.Sprintf("d%d.k%d", i/1000, i%1000)}
	}
	i := 0
	for b.Loop() {
		if got := c.selected(fmt.Sprintf("*.k%d", i%1000), list, 1); len(got) != 1000 {
			b.Fatal(len(got))
		}
		i++
	}
}
