package auth

import (
	"reflect"

	"petiole/internal/fleet/plan"
)

var noRights = new(plan.Rights)

// Rights returns the edge's current rights for live subjects, imports and the JetStream API. The
// result is never nil, and is immutable. The call takes no lock.
func (id *Identity) Rights() *plan.Rights {
	if r := id.rights.Load(); r != nil {
		return r
	}
	return noRights
}

// OnRights registers fn to be called after each change of [Identity.Rights], for as long as the
// connection lasts. Call it only while the services of the connection are being attached. Calls of
// fn do not overlap, and fn must not wait for the edge.
func (id *Identity) OnRights(fn func()) { id.onRights = append(id.onRights, fn) }

// setRights replaces the edge's rights; nil permits nothing. Calls must not overlap.
func (id *Identity) setRights(r *plan.Rights) {
	if r != nil && r.IsZero() {
		r = nil
	}
	if reflect.DeepEqual(r, id.rights.Load()) {
		return
	}
	id.rights.Store(r)
	for _, fn := range id.onRights {
		fn()
	}
}
