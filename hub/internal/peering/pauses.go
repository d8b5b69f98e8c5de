package peering

import (
	"context"
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/broker"
)

// appendPause appends a frame of TypePause. A backlog of 0 resumes the stream.
func appendPause(dst []byte, id streamID, backlog int) []byte {
	frame := appendText(appendText(beginFrame(dst, TypePause), id.account), id.name)
	return endFrame(binary.AppendUvarint(frame, uint64(backlog)), len(dst))
}

// Pauses are the streams for which a peer's [Inbox] has asked this node to hold publishers back.
type Pauses struct {
	ctx        context.Context
	maxPending int
	patience   time.Duration
	some       atomic.Bool // byStream is not empty

	mu       sync.Mutex
	byStream map[streamID]*pause
	excess   int // of all pauses
}

// pause is a paused stream.
type pause struct {
	of      *Pauses
	resumed chan struct{}
	excess  int // octets that were sent despite the pause, and still wait
}

// NewPauses returns the pauses of a connection that ends with ctx. A publisher waits for patience
// at a time, so that its connection stays alive.
func NewPauses(ctx context.Context, maxPending int, patience time.Duration) *Pauses {
	return &Pauses{ctx: ctx, maxPending: maxPending, patience: patience, byStream: map[streamID]*pause{}}
}

// Frame takes a frame of TypePause.
func (s *Pauses) Frame(content []byte) error {
	in := input{b: content}
	id, backlog := streamID{string(in.text()), string(in.text())}, in.uvarint()
	if in.bad {
		return in.err("pause")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.byStream[id]
	if p == nil {
		p = &pause{of: s, resumed: make(chan struct{})}
		s.byStream[id] = p
	}
	left := int(min(uint64(p.excess), backlog))
	s.excess, p.excess = s.excess-p.excess+left, left
	if backlog == 0 {
		close(p.resumed)
		delete(s.byStream, id)
	}
	s.some.Store(len(s.byStream) > 0)
	return nil
}

// Any reports whether a stream is paused.
func (s *Pauses) Any() bool { return s.some.Load() }

// Find returns what the publishers of a stream wait for, or nil.
func (s *Pauses) Find(account, stream string) broker.Backlog {
	if !s.Any() {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.byStream[streamID{account, stream}]; p != nil {
		return p
	}
	return nil
}

// Admit counts a message for a stream. It reports false if the paused streams have got maxPending
// octets in excess, and this one a good part of them.
func (s *Pauses) Admit(account, stream string, octets int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.byStream[streamID{account, stream}]; p != nil {
		if s.excess > s.maxPending && p.excess > s.maxPending/16 {
			return false
		}
		octets += frameHeader + len(account) + len(stream)
		p.excess += octets
		s.excess += octets
	}
	return true
}

// Await implements [broker.Backlog].
func (p *pause) Await(patience time.Duration) {
	select {
	case <-p.resumed:
	case <-p.of.ctx.Done():
	case <-time.After(p.of.patience + patience):
	}
}
