package service

import (
	"errors"

	"petiole/storage"
)

// checkpointSlices is the number of subjects that a long removal may change between checkpoints, as
// a multiple of Env.SweepSlice.
const checkpointSlices = 32

// pacer decides when to run a checkpoint during a long removal or expiry of messages. These
// checkpoints limit memory use: each changed subject stays in memory until the next checkpoint, and
// delete markers would fill the memtable until publishers block.
type pacer struct {
	since   storage.LSN // the LSN of the checkpoint since which changed subjects are counted
	changed int
}

// due adds n to the number of subjects changed since the given checkpoint, and reports whether that
// number has reached limit.
func (p *pacer) due(checkpoint storage.LSN, n, limit int) bool {
	if checkpoint != p.since {
		*p = pacer{since: checkpoint}
	}
	p.changed += n
	if p.changed < limit {
		return false
	}
	p.changed = 0
	return true
}

// checkpointDue adds n, an upper bound of the subjects that a record changed, to p's count. It
// reports whether a checkpoint is due.
func (t *term) checkpointDue(p *pacer, n int) bool {
	limit := checkpointSlices * t.env.SweepSlice
	return !t.r.Memory && t.r.Store.State().Subjects > limit && p.due(t.r.Store.Applied(), n, limit)
}

// checkpoint checkpoints the stream. On a full disk it does nothing, because removing messages is
// more urgent then. The caller must not hold the lock.
func (t *term) checkpoint() {
	if t.r.Repairing() || t.env.Space.Full.Load() || t.env.Life.Stopping() {
		return
	}
	err := t.env.Checkpointer.Checkpoint(t.r)
	if interrupted := errors.Is(err, storage.ErrClosed) && t.env.Life.Closing(); err != nil && !interrupted {
		t.env.Life.Fail(err)
	}
}
