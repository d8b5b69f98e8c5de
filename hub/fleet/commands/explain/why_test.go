package explain

import (
	"testing"

	"petiole/internal/fleet"
)

func TestWhyNamesOnlyExportsOfTheSubject(t *testing.T) {
	edge := &fleet.Edge{Exports: []fleet.Export{
		{Subjects: []string{"pos.>"}, To: "SALES", Paused: fleet.Exhausted},
		{Stream: "ANY", To: "ANY", Paused: fleet.Exhausted},
	}}
	for subj, want := range map[string]int{"pos.1": 2, "eu.shop.pos.1": 2, "$KV.C.k": 1, "shop.pos": 1} {
		if steps := pausedExports(edge, subj); len(steps) != want {
			t.Errorf("%s: %v, want %d steps", subj, steps, want)
		}
	}
}
