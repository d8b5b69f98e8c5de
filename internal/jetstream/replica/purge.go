package replica

import (
	"errors"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// PlanPurge returns the command to propose for a purge. Apply runs a purge that has both a wildcard
// and Keep in a single step, which is too slow for a large stream. So PlanPurge finds the first
// message to keep and returns a purge below that sequence, which Apply spreads over several
// records. Messages stored in the meantime also stay.
func (r *Replica) PlanPurge(c command.Purge) *command.Purge {
	patterned := c.Subject != "" && c.Subject != ">" && storage.HasWildcard(c.Subject)
	if !patterned || c.Keep == 0 || c.Seq != 0 || r.Store.State().Msgs <= uint64(r.env.SweepSlice) {
		return &c
	}
	switch seq, err := r.Store.NthLast(c.Subject, c.Keep); {
	case err == nil:
		c.Seq, c.Keep = seq, 0
	case errors.Is(err, storage.ErrNotFound): // nothing to remove; propose an empty purge, which the stream still refuses if deny_purge is set
		c = command.Purge{Seq: 1}
	}
	return &c // ignore any other error here: Apply will hit it again and handle it
}
