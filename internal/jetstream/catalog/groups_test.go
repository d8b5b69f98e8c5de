package catalog

import (
	"maps"
	"slices"
	"testing"
)

func TestParseGroups(t *testing.T) {
	for _, c := range []struct {
		value  string
		next   uint64
		groups []uint64
		listed bool
		bad    bool
	}{
		{value: "4", next: 4}, // the format of older versions, without a list
		{value: "4 ", next: 4, listed: true},
		{value: "4 2,3", next: 4, groups: []uint64{2, 3}, listed: true},
		{value: "", bad: true},
		{value: "4 2,", bad: true},
		{value: "x 2", bad: true},
	} {
		next, groups, listed, err := parseGroups(c.value)
		if (err != nil) != c.bad {
			t.Errorf("%q: %v", c.value, err)
			continue
		}
		if got := slices.Sorted(maps.Keys(groups)); next != c.next || listed != c.listed || !slices.Equal(got, c.groups) {
			t.Errorf("%q: next %d, groups %d, listed %v", c.value, next, got, listed)
		}
		if listed && !c.bad {
			if b := appendGroups(next, c.groups); string(b) != c.value {
				t.Errorf("%q is written as %q", c.value, b)
			}
		}
	}
}
