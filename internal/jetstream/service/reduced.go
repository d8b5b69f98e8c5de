package service

import (
	"cmp"
	"context"
	"errors"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/space"
)

// Overdraft says what a Reduced record may use when there is no room for it.
type Overdraft int

// The overdrafts. Each includes the earlier ones.
const (
	NoOverdraft Overdraft = iota
	OverLimits            // it may exceed the limits of the server and the account
	IntoReserve           // it may use the log's reserve
)

// StoreReduced proposes c, and waits until it is applied. It sets c.Time. A refusal fails no check: the
// reducer tries smaller records, and reports a lasting lack of room itself.
func (in *Intake) StoreReduced(ctx context.Context, c *command.Reduced, may Overdraft) error {
	size := 0
	for i := range c.Msgs {
		size += int(c.Msgs[i].Size())
	}
	refused := in.findSpace(size, false)           // this evicts what can be spared, so it also precedes an overdraft
	free := size == 0 && !in.env.Space.Full.Load() // the state counts against no limit
	if refused != nil && (may == NoOverdraft && !free || in.r.Unsettled()) {
		return refused
	}
	if refused := in.admit(); refused != nil {
		return refused
	}
	now := in.env.Clock.Now()
	in.ages.logClocks(now, false)
	c.Time = now.UnixNano()
	record := c.AppendTo(nil)
	res, err := in.await(ctx, record)
	if may == IntoReserve && errors.Is(err, api.ErrInsufficientResources) {
		if !retry.Sleep(ctx, space.Retry) { // give checkpoints the time to refill the reserve
			return ctx.Err()
		}
		res, err = in.propose(record)
	}
	return cmp.Or(proposal.Err(res, err), res.Err)
}
