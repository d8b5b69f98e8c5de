package readers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/hub/cluster/mover"
	"petiole/hub/sinks"
	"petiole/hub/sinks/sink"
	"petiole/internal/config"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/secret"
)

// This file implements [mover.Readers].

// peekTimeout leaves time to refuse an edit before its client gives up.
const peekTimeout = 3 * time.Second

// Leaving returns the readers of a stream that is about to leave this cluster.
func (r *Feature) Leaving(ctx context.Context, k accounts.StreamID) (list []mover.Reader, _ error) {
	cfg := r.host.Config()
	for _, c := range Configured(cfg) {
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
func (r *Feature) checkOrigins(moving accounts.StreamID, reader Reader) error {
	read, state := reader.Stream, r.host.Member().Cluster.State()
	together := slices.DeleteFunc(r.host.Streams().Feeders(read.Account, read.Name), func(name string) bool { return state.Stream(read.Account, name) == nil })
	if moving.Account == read.Account && len(together) > 1 && slices.Contains(together, moving.Name) {
		return fmt.Errorf("%s needs the streams %s in one cluster; let it read each origin directly, or leave them here", reader, strings.Join(together, ", "))
	}
	return nil
}

// Arriving returns an error unless this cluster can continue a reader of a stream.
func (r *Feature) Arriving(ctx context.Context, k accounts.StreamID, want mover.Reader) error {
	cfg := r.host.Config()
	if want.Sink == "" {
		if !cfg.Deliver.Overlaps(k.Account, k.Name, ">") {
			return errors.New("does not deliver it; give both clusters the same `deliver`, and reload")
		}
		return nil
	}
	const remedy = "give both clusters the same `sinks`, with the same table or a shared directory, and reload"
	own := Reader{k, want.Sink}.sinkIn(cfg)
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
func (r *Feature) peek(ctx context.Context, c *config.Sink) (pos sink.Position, _ error) {
	ctx, cancel := context.WithTimeout(ctx, peekTimeout)
	defer cancel()
	to, err := sinks.NewDestination(c, r.host.Machine())
	if err == nil {
		defer to.Close()
		pos, err = to.Peek(ctx)
	}
	switch {
	case err != nil:
		r.host.Log.Warn("a stream cannot move, because its sink's position cannot be read", "sink", c.Name, "err", secret.MaskKeys(err.Error()))
		return pos, errors.New("the node's log has the error")
	case pos.Stream != c.Stream:
		return pos, errors.New("its destination has none for this stream")
	}
	return pos, nil
}
