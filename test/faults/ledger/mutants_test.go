//go:build mutants

package ledger

import (
	"strings"
	"testing"

	"petiole/internal/fleet"
)

// TestMutants makes the ledgers omit one kind of count at a time. The simulation must notice each
// omission.
func TestMutants(t *testing.T) {
	const most = 300 // the number of seeds to try
	defer func() { fleet.Omitted = "" }()
	for _, count := range []string{
		"stored", "waiting", "refused", "dropped", "deleted", "unexported", "rejected", "hub_restored", "hub_deleted", "edge_replaced", "carried",
		"hub_damaged",
	} {
		fleet.Omitted = count
		seed, err := uint64(0), error(nil)
		for ; seed < most && err == nil; seed++ {
			err = simulate(t, seed)
		}
		if err == nil {
			t.Errorf("%d seeds pass without %s", most, count)
			continue
		}
		found, _, _ := strings.Cut(err.Error(), "\n")
		t.Logf("without %s, seed %d: %s", count, seed-1, found)
	}
}
