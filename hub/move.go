package hub

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/hub/cluster/mover"
	"petiole/hub/sinks/sink"
	"petiole/internal/config"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/secret"
	"petiole/node"
)

// RecoverMoveCommand is the admin command for [RecoverMoveRequest]. Its response is a sentence about the effect.
const RecoverMoveCommand = "recover-move"

// RecoverMoveRequest takes a stream whose move between clusters cannot go on, or with Discard removes this
// cluster's copies of it. Without Force it only plans.
type RecoverMoveRequest struct {
	RecoverRequest
	Discard bool `json:"discard"`
}

func (m *clusterMember) recoverMove(ctx context.Context, req RecoverMoveRequest) (string, error) {
	if m.node.Mover == nil {
		return "", errors.New("this node has no `gateway` block: put it back until the stream is recovered")
	}
	if err := m.sync(ctx); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	k, plan := accounts.StreamOf(req.Account, req.Stream), m.node.Mover.PlanTake
	if req.Discard {
		plan = m.node.Mover.PlanDiscard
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

// streamReaders implements [mover.Readers] with a node's `sinks` and `deliver`.
type streamReaders struct{ node *node.Node }

// peekTimeout leaves time to refuse an edit before its client gives up.
const peekTimeout = 3 * time.Second

func (r streamReaders) Leaving(ctx context.Context, k accounts.StreamID) (list []mover.Reader, _ error) {
	cfg := r.node.Config()
	for _, c := range configuredReaders(cfg) {
		if err := r.checkOrigins(k, c); err != nil {
			return nil, err
		}
		if c.Stream != k {
			continue
		}
		if c.Sink == "" {
			list = append(list, mover.Reader{})
			continue
		}
		pos, err := r.peek(ctx, c.sinkIn(cfg))
		if err != nil {
			return nil, fmt.Errorf("the position of sink %s cannot be read: %w; try again when the sink works", c.Sink, err)
		}
		list = append(list, mover.Reader{Sink: c.Sink, Sequence: pos.Sequence, Time: pos.Time})
	}
	return list, nil
}

// checkOrigins refuses to separate the stream of a reader from its origins. They add origin headers only for a
// reader in their own cluster.
func (r streamReaders) checkOrigins(moving accounts.StreamID, reader configuredReader) error {
	read, state := reader.Stream, clusterNode(r.node).Cluster.State()
	together := slices.DeleteFunc(streamsOf(r.node).Feeders(read.Account, read.Name), func(name string) bool { return state.Stream(read.Account, name) == nil })
	if moving.Account == read.Account && len(together) > 1 && slices.Contains(together, moving.Name) {
		return fmt.Errorf("%s needs the streams %s in one cluster; let it read each origin directly, or leave them here", reader, strings.Join(together, ", "))
	}
	return nil
}

func (r streamReaders) Arriving(ctx context.Context, k accounts.StreamID, want mover.Reader) error {
	cfg := r.node.Config()
	if want.Sink == "" {
		if !cfg.Deliver.Overlaps(k.Account, k.Name, ">") {
			return errors.New("does not deliver it; give both clusters the same `deliver`, and reload")
		}
		return nil
	}
	const remedy = "give both clusters the same `sinks`, with the same table or a shared directory, and reload"
	own := configuredReader{k, want.Sink}.sinkIn(cfg)
	if own == nil {
		return fmt.Errorf("lacks sink %s; %s", want.Sink, remedy)
	}
	pos, err := r.peek(ctx, own)
	if err == nil && (pos.Sequence < want.Sequence || pos.Time.Before(want.Time)) {
		err = errors.New("its destination has an older one")
	}
	if err != nil {
		return fmt.Errorf("does not read the position of sink %s: %w; %s", want.Sink, err, remedy)
	}
	return nil
}

// peek reads a sink's position. Its error goes to a client, so the destination's own stays in the log.
func (r streamReaders) peek(ctx context.Context, c *config.Sink) (pos sink.Position, _ error) {
	ctx, cancel := context.WithTimeout(ctx, peekTimeout)
	defer cancel()
	to, err := newDestination(c, r.node.Machine())
	if err == nil {
		defer to.Close()
		pos, err = to.Peek(ctx)
	}
	switch {
	case err != nil:
		r.node.Log.Warn("a stream cannot move, because its sink's position cannot be read", "sink", c.Name, "err", secret.MaskKeys(err.Error()))
		return pos, errors.New("the node's log has the error")
	case pos.Stream != c.Stream:
		return pos, errors.New("its destination has none for this stream")
	}
	return pos, nil
}
