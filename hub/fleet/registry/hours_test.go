package registry

import (
	"strconv"
	"testing"

	"petiole/internal/fleet/hours"
)

func TestHoursMatchEachNameOnce(t *testing.T) {
	index := storedHours{Entries: []hours.Entry{{Edges: []string{"york"}}, {Edges: []string{"y*"}}}}.parse().index
	find, searches := index.find, 0
	index.find = func(name string) int {
		searches++
		return find(name)
	}
	for range 2 {
		for name, want := range map[string]int{"york": 0, "yeovil": 1, "leeds": -1} {
			if got := index.of(name); got != want {
				t.Errorf("%s has entry %d, want %d", name, got, want)
			}
		}
	}
	if searches != 3 {
		t.Errorf("3 names took %d searches", searches)
	}
	for i := range maxIndexedNames {
		index.of(strconv.Itoa(i))
	}
	if n := len(index.byName); n > maxIndexedNames {
		t.Errorf("the index has %d names", n)
	}
}
