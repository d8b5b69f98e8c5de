package transfer

import (
	"petiole/internal/fleet"
	"petiole/sync/export"
)

// catchUp holds a question back until a cluster's node has all that the streams' leaders had after it was due,
// including their counts of reused IDs, and the messages that any node has dropped.
// It does not wait. It returns a question for which that is so, which may be an earlier one than next.
func (q *markQueue) catchUp(next fleet.Mark) (passed fleet.Mark, ok bool) {
	replicas, lag := q.sender.opts.Sources.(export.Replicas)
	if !lag {
		return next, true
	}
	if q.catching == nil {
		done := make(chan fleet.Mark, 1)
		q.catching = done
		go func() {
			defer close(done)
			for _, i := range q.rows {
				x := &q.sender.exports[i].conf
				if replicas.CatchUp(x.Account, x.Stream) != nil || replicas.CollectRefusals(x.Account, x.Stream) != nil {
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
