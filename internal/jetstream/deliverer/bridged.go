package deliverer

import (
	"errors"

	"petiole/internal/health"
)

// UnbridgedError says why a bridge seems to be mistyped, and so gets none of a stream's messages.
type UnbridgedError string

func (e UnbridgedError) Error() string { return string(e) }

// awaitBridges returns an error if a batch must wait for the correction of a bridge. A filter that has never
// matched may still be right, so other subscribers do not wait for that.
func (d *deliverer) awaitBridges(spec *Spec, b *batch) error {
	if spec.CheckBridges == nil || len(b.items) == 0 {
		return nil
	}
	err := spec.CheckBridges(b.subjects())
	cause, unbridged := errors.AsType[UnbridgedError](err)
	d.unbridged.set("")
	if unbridged && (d.room.Heard || d.room.Awaited) {
		d.unbridged.set(string(cause))
		return nil
	}
	return err
}

func (d *deliverer) bridgeNotes() (list health.List) {
	if cause := d.unbridged.get().cause; cause != "" && d.spec.Load().CheckBridges != nil {
		list.Add(condition(health.BridgeIdle, d.id, "reaches no bridge: %s", cause))
	}
	return list
}
