package jetstream

import (
	"time"

	"petiole/internal/jetstream/space"
)

// suspend is called when a replica's file temporarily cannot be opened. The replica stops leading,
// and reports Busy until the file opens. The store may call suspend with any lock held.
func (r *Replicated) suspend(g *generation, cause error) {
	if !space.Transient(cause) || r.current.Load() != g {
		return
	}
	r.member.endTerm()
	if !g.suspended.Swap(true) {
		r.env.log.Error("a stream's replica cannot open its file, and keeps trying. Raise the limit of open files, or free memory or disk space",
			"stream", r.id.String(), "err", cause)
		r.env.life.Go(func() { r.reopen(g) })
	}
	if log := r.member.attached(); log != nil {
		log.Unavailable()
	}
}

// reopen retries opening the file. It runs in the background, because each attempt may take
// seconds.
func (r *Replicated) reopen(g *generation) {
	defer g.suspended.Store(false)
	for file := g.stream.replica.File(); ; {
		select {
		case <-r.env.life.Done():
			return
		case <-time.After(space.Retry):
		}
		_, err := file.Acquire()
		if err == nil {
			file.Release()
			r.env.log.Info("a stream's replica has opened its file, and continues", "stream", r.id.String())
		}
		if !space.Transient(err) { // stop retrying; if the error is permanent, applying the next entry reports it
			return
		}
	}
}
