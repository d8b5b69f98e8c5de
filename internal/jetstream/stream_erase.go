package jetstream

import (
	"context"
	"errors"
	"fmt"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/erasure"
	"petiole/internal/jetstream/proposal"
)

// The methods here are for the stream's leader. An error of the type [erasure.WaitError] names a node that
// they wait for. Each may be repeated.

// Erase deletes the messages seqs, and returns how many of them existed. All replicas then overwrite
// these in the background; see [Stream.Erased]. It deletes nothing unless all replicas are current.
func (s *Stream) Erase(ctx context.Context, seqs []uint64) (deleted uint64, _ error) {
	if err := s.mayErase(ctx); err != nil {
		return 0, err
	}
	for _, seq := range seqs {
		if err := ctx.Err(); err != nil {
			return deleted, err
		}
		res, err := s.propose((&command.DeleteMsg{Seq: seq, Erase: true}).AppendTo(nil))
		err = proposal.Err(res, err)
		if err != nil && !errors.Is(err, api.ErrSequenceNotFound) {
			return deleted, fmt.Errorf("erase message %d of stream %s: %w", seq, s.Name(), err)
		}
		deleted += res.Removed
	}
	return deleted, nil
}

// EraseRemoved makes all replicas overwrite every message that the stream has removed so far, by its
// age or in any other way. They do so in the background; see [Stream.Erased]. It does nothing unless
// all replicas are current.
func (s *Stream) EraseRemoved(ctx context.Context) error {
	if err := s.mayErase(ctx); err != nil {
		return err
	}
	return proposal.Err(s.propose(new(command.EraseRemoved).AppendTo(nil)))
}

// Erased returns nil if every replica has finished all erasures that were begun before the call.
// It does not wait for them.
func (s *Stream) Erased(ctx context.Context) error {
	busy, err := s.erasingNodes(ctx)
	if err == nil && len(busy) > 0 {
		return &erasure.WaitError{Node: busy[0], Why: erasure.Unfinished}
	}
	return err
}

// mayErase returns an error unless all replicas are current. An erasure discards the log's entries,
// so an absent replica would have to copy the whole stream.
func (s *Stream) mayErase(ctx context.Context) error {
	_, err := s.erasingNodes(ctx)
	return err
}

// erasingNodes returns the nodes that have unfinished erasures of the stream. A single server has the
// name "".
func (s *Stream) erasingNodes(ctx context.Context) (busy []string, _ error) {
	c := s.env.admin.cluster()
	if c != nil && s.Replicated() {
		return c.Erasing(ctx, s.Account(), s.Name(), uint64(s.replica.Applied()))
	}
	if s.replica.Erasing() {
		return []string{""}, nil
	}
	return nil, nil
}

// Erasing reports whether this node has unfinished erasures of the stream. Any replica can tell.
func (s *Stream) Erasing() bool { return s.replica.Erasing() }
