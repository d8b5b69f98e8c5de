package overview

import (
	"fmt"
	"slices"
	"testing"
	"time"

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

// The report lists only a limited number of edges that were refused and have never connected
// successfully. They rank as less urgent than a known edge that is offline. One with wrong
// credentials needs no action from the operator.
func TestStrangersAreBounded(t *testing.T) {
	now := time.Now()
	r := fleet.Report{Time: now, Edges: []fleet.Edge{{ID: "A", Name: "shop", Seen: now.Add(-time.Hour)}}}
	var refused []fleet.Edge
	for i := range maxStrangers + 7 {
		refused = append(refused, fleet.Edge{ID: fmt.Sprint(i), Seen: now.Add(time.Duration(i) - 2*time.Hour), Refused: "no", BadLogin: i > 0})
	}
	addRefused(&r, refused)
	r.Judge()
	var act []string
	for _, e := range r.Edges {
		if e.Act {
			act = append(act, e.ID)
		}
	}
	if len(r.Edges) != 1+maxStrangers || r.MoreStrangers != 7 || !slices.Equal(act, []string{"A", "0"}) {
		t.Errorf("%d edges and %d more, of which %q need help", len(r.Edges), r.MoreStrangers, act)
	}
}
