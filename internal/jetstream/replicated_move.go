package jetstream

import (
	"errors"

	"petiole/internal/jetstream/command"
	"petiole/internal/nats/access/accounts"
	"petiole/storage/replication"
)

// This file has the engine's part of a stream's move to another cluster; see hub/cluster/mover.

// Move returns the state of the stream's latest move, as this replica has applied it.
func (r *Replicated) Move() command.MoveState {
	if s := r.current.Load().stream; s != nil {
		return s.replica.Move()
	}
	return command.MoveState{}
}

// CommitMove commits a step of a move, and returns the resulting state. This replica must lead, but the
// stream may be halted.
func (r *Replicated) CommitMove(c command.Move) (_ command.MoveState, err error) {
	r.moving.Lock() // a service must have ended before the command that starts the next one is proposed
	defer r.moving.Unlock()
	s, log, term := r.Stream(), r.member.attached(), r.lead.Load()
	if s == nil || term == 0 {
		return command.MoveState{}, replication.ErrNotLeader
	}
	if c.Op == command.MoveHalt {
		undo := s.withdraw()
		defer func() { err = errors.Join(err, undo()) }()
	}
	if err := log.Propose(term, replication.Lazy, nil, c.AppendTo(nil)); err != nil {
		return command.MoveState{}, err
	}
	err = log.Commit()
	return r.Move(), err
}

// withdraw pauses the consumers and gives up the subjects, so that clients' messages wait in the cluster's
// queues. undo has no effect once the service has ended.
func (s *Stream) withdraw() (undo func() error) {
	svc := s.serving()
	if svc == nil {
		return func() error { return nil }
	}
	s.setPaused(true)
	svc.Intake.Withdraw()
	return func() error {
		defer s.setPaused(false)
		return svc.Intake.Resubscribe()
	}
}

// followHalt ends or starts a leader's service after an entry has halted the stream, or ended its halt.
func (r *Replicated) followHalt(g *generation) {
	switch term := r.lead.Load(); {
	case term == 0:
	case g.stream.replica.Move().Halted():
		r.member.endTerm()
		g.stream.Follow()
	default:
		r.Lead(term)
	}
}

// SetElsewhere says whether another cluster serves a stream of which this node has a copy. Confirmations then do
// not wait for that copy.
func (e *Engine) SetElsewhere(account, name string, elsewhere bool) {
	e.expected.setElsewhere(accounts.StreamID{Account: account, Name: name}, elsewhere)
}
