package main

import (
	"fmt"
	"strings"
	"testing"

	"petiole/hub/fleet/commands/planning"
)

func TestNotesOfUnlistedEdges(t *testing.T) {
	var results []planning.SetResult
	for i, notes := range [][]string{nil, nil, nil, {"shared"}, {"shared", "own"}, {"shared"}} {
		results = append(results, planning.SetResult{Name: fmt.Sprint("store-", i+1), Changed: true, Notes: notes})
	}
	var out strings.Builder
	writeResults(&out, results)
	if want := "store-3\n...\nstore-4 and 2 more: shared\nstore-5: own\nedges changed: 6,"; !strings.Contains(out.String(), want) {
		t.Errorf("got\n%s\nwant\n%s", &out, want)
	}
}
