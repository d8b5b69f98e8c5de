package main

import (
	"fmt"
	"slices"
	"testing"

	"petiole/internal/fleet"
)

func TestAddRefused(t *testing.T) {
	r := fleet.Report{Edges: []fleet.Edge{{ID: "A", Name: "shop"}}}
	addRefused(&r, []fleet.Edge{{ID: "A", Name: "shop"}, {ID: "B", Name: "shop"}, {ID: "C", Name: "new"}, {ID: "C", Name: "new"}})
	var got []string
	for _, e := range r.Edges {
		got = append(got, e.ID+" "+e.Name)
	}
	if want := []string{"A shop", "B shop (refused)", "C new"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestBeginWith(t *testing.T) {
	for first, want := range map[string]string{"a": "[a b c]", "c": "[c a b]", "d": "[d a b]"} {
		if got := fmt.Sprint(beginWith([]string{"a", "b", "c"}, first)); got != want {
			t.Errorf("%s first: %s, want %s", first, got, want)
		}
	}
}
