package nodes

import (
	"context"
	"errors"
	"fmt"

	"petiole/internal/nats/access/accounts"
)

// RecoverMoveCommand is the admin command for [RecoverMoveRequest]. Its response is a sentence about the effect.
const RecoverMoveCommand = "recover-move"

// RecoverMoveRequest takes a stream whose move between clusters cannot go on, or with Discard removes this
// cluster's copies of it. Without Force it only plans.
type RecoverMoveRequest struct {
	RecoverRequest
	Discard bool `json:"discard"`
}

func (f Feature) recoverMove(ctx context.Context, req RecoverMoveRequest) (string, error) {
	if f.member().Mover == nil {
		return "", errors.New("this node has no `gateway` block: put it back until the stream is recovered")
	}
	if err := f.sync(ctx); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	k, plan := accounts.StreamOf(req.Account, req.Stream), f.member().Mover.PlanTake
	if req.Discard {
		plan = f.member().Mover.PlanDiscard
	}
	r, err := plan(ctx, k)
	if err == nil && req.Force {
		err = r.Run(ctx)
	}
	if err != nil {
		return "", forOperator(err)
	}
	return fmt.Sprintf("%s: %s", k, r.Effect), nil
}
