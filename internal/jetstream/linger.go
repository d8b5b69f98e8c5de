package jetstream

import (
	"time"

	"petiole/internal/jetstream/service"
)

// Linger defers the sync of messages that no client waits for, until cancel is called. See [service.NewLinger].
func (e *Engine) Linger(d time.Duration, urgent func(account, stream string, subject []byte) bool) (cancel func()) {
	l := service.NewLinger(d, urgent)
	e.linger.Store(l)
	return func() {
		e.linger.CompareAndSwap(l, nil)
		e.order.Kick()
	}
}

// StoreDeferred commits the messages that linger. It does not wait long for a stalled disk.
func (e *Engine) StoreDeferred() {
	if e.linger.Load() != nil {
		e.awaitProposed()
	}
}
