package replica

import (
	"fmt"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/stream"
)

// Move returns the state of the stream's latest move to another cluster. It takes no lock.
func (r *Replica) Move() command.MoveState {
	if s := r.move.Load(); s != nil {
		return *s
	}
	return command.MoveState{}
}

// executeMove applies a [command.Move]. Checkpoints and snapshots have the result in the replica's identity.
func (r *Replica) executeMove(cmd []byte, res *stream.Result) error {
	*res = stream.Result{Kind: command.KindMove}
	var c command.Move
	if err := c.Decode(cmd); err != nil {
		return err
	}
	if r.identity == nil {
		return fmt.Errorf("%w: stream %q moves, but is not replicated", command.ErrMalformed, r.ID.Name)
	}
	next := *r.identity
	next.Move = next.Move.After(&c, uint64(r.applied))
	r.identity = &next
	r.move.Store(&next.Move)
	r.Machine.TouchConfig() // the identity is saved with it
	return nil
}
