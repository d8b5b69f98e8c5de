package repair

import (
	"context"
	"sync/atomic"

	"petiole/storage"
)

// Online tracks the repair of a stream's file while the stream keeps serving. The stream cannot be
// checkpointed meanwhile, so the shared log keeps its new records. A long repair can therefore be
// cancelled. The zero value means that no repair is running.
type Online struct {
	running atomic.Bool
	cancel  atomic.Pointer[context.CancelFunc] // cancels the repair; nil unless the file is so large that the repair counts as long
	holds   atomic.Uint64                      // the oldest record that the log must keep; 0 if there is none
}

// Begin records the start of a repair. The repair must stop when the returned context is cancelled,
// and must call the function end when it is over.
func (o *Online) Begin(ctx context.Context, long bool) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancel(ctx)
	if long {
		o.cancel.Store(&cancel)
	}
	o.running.Store(true)
	return ctx, func() {
		o.holds.Store(0)
		o.cancel.Store(nil)
		o.running.Store(false)
		cancel()
	}
}

// Running reports whether a repair is running, and Long whether it is a long one.
func (o *Online) Running() bool { return o.running.Load() }
func (o *Online) Long() bool    { return o.cancel.Load() != nil }

// Yield cancels the running repair if it is a long one, so that it no longer keeps the log from
// being trimmed.
func (o *Online) Yield() {
	if cancel := o.cancel.Load(); cancel != nil {
		(*cancel)()
	}
}

// Hold makes the log keep the stream's records starting at lsn, until the repair ends.
func (o *Online) Hold(lsn storage.LSN) { o.holds.Store(uint64(lsn)) }

// Holds returns the oldest record that the log has to keep for the repair, or 0 if there is none.
func (o *Online) Holds() storage.LSN { return storage.LSN(o.holds.Load()) }

// RetryText is the error text for a request that has run into a damaged file. Finding the
// damage starts a repair.
const RetryText = "the stream's files are damaged and are being repaired; try again"
