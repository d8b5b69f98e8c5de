package transfer

import (
	"petiole/internal/fleet"
	"petiole/sync/export"
)

// catchUp holds a question back until a cluster's node has all that the streams' leaders had after it was due,
// including their counts of reused IDs, and the messages that any node has dropped.
// It does not wait. It returns a question for which that is so, which may be an earlier one than next.
func (q *watermarkQueue) catchUp(next fleet.Watermark) (passed fleet.Watermark, ok bool) {
	replicas, lag := q.sender.opts.Sources.(export.Replicas)
	if !lag {
		return next, true
	}
	if q.catching == nil {
		done := make(chan fleet.Watermark, 1)
		q.catching = done
		go func() {
			defer close(done)
			for _, i := range q.rows {
				if catchUpWith(replicas, &q.sender.exports[i].conf) != nil {
					return
				}
			}
			if q.sender.auditDrops() == nil {
				done <- next
			}
		}()
		return passed, false
	}
	select {
	case passed, ok = <-q.catching:
		q.catching = nil
	default:
	}
	return passed, ok
}

// catchUpWith waits for the messages and the refusals of the streams that take an export's new messages.
func catchUpWith(replicas export.Replicas, x *Export) error {
	streams := []string{x.Stream}
	if x.Stream == "" {
		streams = replicas.Storing(x.Account, x.Subjects)
	}
	for _, name := range streams {
		if err := replicas.CatchUp(x.Account, name); err != nil {
			return err
		}
		if err := replicas.CollectRefusals(x.Account, name); err != nil {
			return err
		}
	}
	return nil
}
