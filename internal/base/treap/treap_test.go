package treap

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestMapIsImmutableAndSorted(t *testing.T) {
	key := rapid.StringOfN(rapid.RuneFrom([]rune("ab")), 0, 4, -1)
	rapid.Check(t, func(t *rapid.T) {
		trees, models := []*Map[int]{nil}, []map[string]int{{}}
		for i, k := range rapid.SliceOf(key).Draw(t, "keys") {
			next, model := trees[i].With(k, i+1), maps.Clone(models[i])
			if model[k] = i + 1; rapid.IntRange(0, 2).Draw(t, "delete") == 0 {
				next = trees[i].Without(k)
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
			if got := slices.Collect(trees[i].Values(prefix)); !slices.Equal(got, want) || trees[i].Get(prefix) != model[prefix] {
				t.Fatalf("version %d has %v, want %v", i, got, want)
			}
			other := rapid.IntRange(0, len(models)-1).Draw(t, "other")
			differing := maps.Clone(model)
			maps.Copy(differing, models[other])
			maps.DeleteFunc(differing, func(k string, _ int) bool { return model[k] == models[other][k] })
			got := Changed(trees[i], trees[other], func(a, b int) bool { return a == b })
			if slices.Sort(got); !slices.Equal(got, slices.Sorted(maps.Keys(differing))) {
				t.Fatalf("%v and %v differ in %q", model, models[other], got)
			}
		}
	})
}

func TestChangedSkipsWhatIsShared(t *testing.T) {
	var before *Map[int]
	for i := range 10_000 {
		before = before.With(fmt.Sprint(i), i)
	}
	after, compared := before.With("17", 0).With("new", 1).Without("4711"), 0
	keys := Changed(before, after, func(a, b int) bool { compared++; return a == b })
	if len(keys) != 3 || compared > 300 {
		t.Errorf("it finds %q by %d comparisons", keys, compared)
	}
}
