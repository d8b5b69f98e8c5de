package peering

import (
	"context"
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/base/varint"
	"petiole/internal/nats/broker"
)

// sendPause queues a frame of TypePause or TypeSlowReader, which asks the peer to pause the
// publishers of a stream or subject. A backlog of 0 tells the peer to resume them.
func sendPause(out *Outbox, t Type, id queueKey, backlog int) {
	out.Add(func(dst []byte) []byte {
		frame := appendText(appendText(beginFrame(dst, t), id.account), id.name)
		return endFrame(binary.AppendUvarint(frame, uint64(backlog)), len(dst))
	})
}

// pauses holds the streams, or the subjects, whose publishers a peer's [Inbox] has asked to pause.
type pauses struct {
	ctx    context.Context
	sender *Sender
	some   atomic.Bool // true if byID is not empty; can be read without the lock

	mu     sync.Mutex // also guards the fields of each pause
	byID   map[queueKey]*pause
	excess int // the bytes that were sent despite a pause and are still queued at the peer, summed over all pauses
}

// pause is a peer's request to pause the publishers of one stream or subject. It implements
// [broker.Pause].
type pause struct {
	of       *pauses
	id       queueKey
	resumed  chan struct{}
	reported time.Time // when the peer last reported on this pause; the peer reports whenever the stream makes progress
	excess   int       // bytes that were sent despite the pause, and are still queued at the peer
}

func newPauses(ctx context.Context, s *Sender) *pauses {
	return &pauses{ctx: ctx, sender: s, byID: map[queueKey]*pause{}}
}

// frame applies a request to pause or resume publishers, as encoded by sendPause.
func (s *pauses) frame(content []byte) error {
	in := varint.NewReader(content)
	id, backlog := queueKey{in.Text(), in.Text()}, in.Uint()
	if in.Failed() {
		return readErr(&in, "pause")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.byID[id]
	if p == nil {
		p = &pause{of: s, id: id, resumed: make(chan struct{})}
		s.byID[id] = p
	}
	left := int(min(uint64(p.excess), backlog))
	s.excess, p.excess, p.reported = s.excess-p.excess+left, left, time.Now()
	if backlog == 0 {
		close(p.resumed)
		delete(s.byID, id)
	}
	s.some.Store(len(s.byID) > 0)
	return nil
}

// find returns the pause that the peer has requested for a stream or subject, or nil.
func (s *pauses) find(account, name string) broker.Pause {
	if !s.some.Load() {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.byID[queueKey{account, name}]; p != nil {
		return p
	}
	return nil
}

// state reports whether too many bytes were sent despite the pause, and how long the stream has
// made no progress.
func (p *pause) state() (full bool, idle time.Duration) {
	p.of.mu.Lock()
	defer p.of.mu.Unlock()
	return p.excess > p.of.sender.o.MaxPending/16, time.Since(p.reported)
}

// Full implements [broker.Backlog].
func (p *pause) Full() bool {
	full, _ := p.state()
	return full
}

// Admit implements [broker.Pause].
func (p *pause) Admit(size int, expendable bool) bool {
	s, sender := p.of, p.of.sender
	full, idle := p.state()
	s.mu.Lock()
	refused := full && (idle >= sender.o.Deadline() || expendable && s.excess > sender.o.MaxPending)
	if !refused && s.byID[p.id] == p {
		size += frameHeader + len(p.id.account) + len(p.id.name)
		p.excess += size
		s.excess += size
	}
	s.mu.Unlock()
	if refused {
		sender.o.Dropped.Add(1)
		if !sender.warned[1].Swap(true) {
			sender.o.Dropping(p.id.account, p.id.name)
		}
	}
	return !refused
}

// Await implements [broker.Backlog]. Unless too many bytes are already queued for the stream, the
// publisher continues after one heartbeat interval, so that the server still answers its pings.
func (p *pause) Await(w broker.Wait) {
	o := &p.of.sender.o
	limit := o.Deadline()
	if _, idle := p.state(); idle < limit {
		w.Patience += o.Beat
	}
	if w.Yield {
		limit /= yieldDivisor
	}
	for timer := time.NewTimer(w.Patience); ; timer.Reset(pauseThreshold / 5) {
		select {
		case <-timer.C:
			if full, idle := p.state(); full && idle < limit {
				continue
			}
		case <-p.resumed:
		case <-p.of.ctx.Done():
		case <-w.Done:
		}
		return
	}
}
