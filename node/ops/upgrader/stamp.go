package upgrader

import (
	"context"
	"sync/atomic"

	"petiole/internal/base/retry"
	"petiole/sync/upgrade"
)

// highestStamp is the highest [upgrade.Order.Stamp] that the edge has seen.
type highestStamp struct {
	value   atomic.Int64
	unsaved chan struct{}
}

// outdates reports whether the order comes from a hub that has forgotten a later one.
func (h *highestStamp) outdates(o upgrade.Order) bool {
	return o.Stamp != 0 && o.Stamp < h.value.Load()
}

// raise notes a stamp without blocking. Calls must not overlap.
func (h *highestStamp) raise(stamp int64) {
	if stamp <= h.value.Load() {
		return
	}
	h.value.Store(stamp)
	select {
	case h.unsaved <- struct{}{}:
	default:
	}
}

func (u *Upgrader) loadStamp() {
	stamp, err := u.Store.Stamp()
	if err != nil {
		u.Log.Warn("cannot read the stamp of the hub's last order; the next order replaces it", "error", err)
	}
	u.stamp.value.Store(stamp)
	u.stamp.unsaved = make(chan struct{}, 1)
}

// saveStamps writes each higher stamp to the store, until ctx ends.
func (u *Upgrader) saveStamps(ctx context.Context) {
	save := func() error { return u.Store.SaveStamp(u.stamp.value.Load()) }
	for {
		select {
		case <-ctx.Done():
			return
		case <-u.stamp.unsaved:
		}
		err := u.Edge.WithReserve(save)
		if err != nil {
			u.Log.Warn("cannot record the stamp of the hub's order; check the disk", "error", err)
		}
		for err != nil && retry.Sleep(ctx, diskRetry) {
			err = u.Edge.WithReserve(save)
		}
	}
}
