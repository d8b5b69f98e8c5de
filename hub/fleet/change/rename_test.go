package change

import (
	"testing"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
)

func TestOnlyANewNameDeletesAProtectedCopy(t *testing.T) {
	for next, deletes := range map[plan.Import]bool{
		{Stream: "KV_SOUTH", As: "KV_P"}: false, {Stream: "KV_P"}: false,
		{Stream: "KV_NORTH", As: "KV_Q"}: true, {Stream: "KV_NORTH"}: true,
	} {
		var u registry.Updated
		u.Key, u.Imports = "joined", []plan.Import{next}
		u.Before.Imports = []plan.Import{{Stream: "KV_NORTH", As: "KV_P", Protect: plan.On}}
		if err := endedImport(&u, nil); (err != nil) != deletes {
			t.Errorf("%s as %s: %v", next, next.Name(), err)
		}
	}
}
