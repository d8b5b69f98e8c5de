package registry

import (
	"fmt"

	"petiole/internal/fleet/plan"
)

// An older node of a cluster ignores the fields that it does not know, and drops them when it rewrites an
// entry. So the registry takes a field only when all nodes know it.

// fieldsReady returns an error while some node would drop a part of the rights. A single hub has no other nodes.
func (r *Registry) fieldsReady(next *Rights) error {
	v := next.Needs()
	if v == plan.Oldest || r.replica == nil || r.replica.Require == nil {
		return nil
	}
	if err := r.replica.Require(v.Release().Protocol); err != nil {
		return fmt.Errorf("%s: %w", next.Beyond(v-1), err)
	}
	return nil
}
