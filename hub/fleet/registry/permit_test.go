package registry

import "testing"

func TestPermitUndoesNoFleetFile(t *testing.T) {
	r, s := &Registry{}, emptyState()
	s.fleet.groups = []Group{{Edges: []string{"shop-*"}}}
	r.state.Store(s)
	for name, want := range map[string]string{
		"King's Lynn": "permit it at the hub with `hub edges set 'King'\\''s Lynn' --streams SALES`",
		"shop-1":      "add \"SALES\" to `streams` in the edge's group of the fleet file, and run `hub fleet apply`",
	} {
		if got := r.Permit(name, "streams", "SALES"); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}
