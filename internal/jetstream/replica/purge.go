package replica

import (
	"errors"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// PlanPurge returns the command to propose for a purge. Apply would do a purge by pattern that keeps
// messages in one step. So in a large stream PlanPurge finds the first message that stays, and
// purges below it, which goes in pieces. Messages stored meanwhile stay too.
func (r *Replica) PlanPurge(c command.Purge) *command.Purge {
	patterned := c.Subject != "" && c.Subject != ">" && storage.HasWildcard(c.Subject)
	if !patterned || c.Keep == 0 || c.Seq != 0 || r.Store.State().Msgs <= uint64(r.env.SweepSlice) {
		return &c
	}
	switch seq, err := r.Store.NthLast(c.Subject, c.Keep); {
	case err == nil:
		c.Seq, c.Keep = seq, 0
	case errors.Is(err, storage.ErrNotFound): // all stay, but the stream may still refuse the purge
		c = command.Purge{Seq: 1}
	}
	return &c // Apply meets any other error again
}
