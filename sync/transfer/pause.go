package transfer

import "errors"

// A pause may last for weeks, and the stream may remove messages that were read before it. So the
// batches that were read ahead are never sent. The ledger counts their messages as waiting in the
// stream again, and a new attempt reads what is left of them.

// errResumed ends an attempt when its pause is over.
var errResumed = errors.New("the export's pause has ended")

// setPaused records why a batch waits. An empty reason ends the pause.
func (x *exporter) setPaused(reason string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.paused = reason
}

// shelve gives up the batches that were read ahead. It first waits until those that were sent are
// acknowledged.
func (r *run) shelve() {
	if r.shelved {
		return
	}
	r.shelved = true
	for r.x.sending() {
		select {
		case <-r.room:
		case <-r.ctx.Done():
			return
		}
	}
	r.x.ledger.Shelve()
	r.packer.Pause()
}

// watchStream ends a paused attempt if its stream is gone, because the export may have to capture
// its subjects in a new one. The goroutine that reads the stream may be blocked by the pause. The
// returned channel is closed when streams come or go.
func (r *run) watchStream() <-chan struct{} {
	x := r.x
	changed := x.sender.streamsChanged()
	x.mu.Lock()
	src := x.src
	x.mu.Unlock()
	if now, ok, err := x.find(); err != nil {
		r.cancel(err)
	} else if !ok || now != src {
		r.cancel(errGone)
	}
	return changed
}
