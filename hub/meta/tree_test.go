package meta

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestTreeIsAnImmutableSortedMap(t *testing.T) {
	key := rapid.StringOfN(rapid.RuneFrom([]rune("ab")), 0, 4, -1)
	rapid.Check(t, func(t *rapid.T) {
		trees, models := []*tree[int]{nil}, []map[string]int{{}}
		for i, k := range rapid.SliceOf(key).Draw(t, "keys") {
			next, model := trees[i].with(k, i+1), maps.Clone(models[i])
			if model[k] = i + 1; rapid.IntRange(0, 2).Draw(t, "delete") == 0 {
				next = trees[i].without(k)
				delete(model, k)
			}
			trees, models = append(trees, next), append(models, model)
		}
		prefix := key.Draw(t, "prefix")
		for i, model := range models {
			var want []int
			for _, k := range slices.Sorted(maps.Keys(model)) {
				if strings.HasPrefix(k, prefix) {
					want = append(want, model[k])
				}
			}
			if got := slices.Collect(trees[i].values(prefix)); !slices.Equal(got, want) || trees[i].get(prefix) != model[prefix] {
				t.Fatalf("version %d has %v, want %v", i, got, want)
			}
		}
	})
}

func TestRecentIsBounded(t *testing.T) {
	var r recent[bool]
	for i := range 2*remembered + 1 {
		r = r.with(fmt.Sprint(i), true)
	}
	if r = recentOf(r.generations()); r.get(fmt.Sprint(remembered-1)) || !r.get(fmt.Sprint(remembered)) || r.count != 1 {
		t.Error("it keeps the wrong entries")
	}
}
