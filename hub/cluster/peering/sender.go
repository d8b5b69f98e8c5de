package peering

import (
	"context"
	"sync/atomic"
	"time"

	"petiole/internal/nats/broker"
)

// pauseThreshold is how long a peer must have read nothing to count as paused rather than merely
// slow.
const pauseThreshold = 500 * time.Millisecond

// SenderOptions configure a Sender.
type SenderOptions struct {
	Out     *Outbox
	Traffic *Traffic
	Dropped *atomic.Uint64 // counts dropped messages
	// MaxPending is the size in bytes from which the backpressure thresholds are derived, see
	// [Sender].
	MaxPending int
	Beat       time.Duration
	// Deadline returns the write deadline.
	Deadline func() time.Duration
	// Dropping is called when messages begin to be dropped: once for the first drop that the
	// connection's backlog causes (stream is then empty), and once for the first drop that a paused
	// stream causes.
	Dropping func(account, stream string)
}

// Sender queues messages for a peer, and applies backpressure to their publishers. It implements
// most of [broker.Peer], and [broker.Pauser]. The backlog has these levels, as fractions of
// MaxPending:
//
//	1/64   publishers wait briefly after each batch, which keeps the backlog in the processor's cache
//	1/8    publishers wait for their turn while the peer reads
//	1/4    consumers stop, and queue groups prefer other members
//	1/2    publishers also wait for a peer that has paused, until the write deadline; then
//	       messages are dropped
//	1      expendable messages are dropped
type Sender struct {
	o       SenderOptions
	streams *pauses
	readers *pauses
	silent  atomic.Bool
	warned  [2]atomic.Bool // whether Dropping has been called: first for the connection, second for a stream
}

// NewSender returns the sender of a connection that ends with ctx.
func NewSender(ctx context.Context, o SenderOptions) *Sender {
	s := &Sender{o: o}
	s.streams, s.readers = newPauses(ctx, s), newPauses(ctx, s)
	return s
}

// Queue queues a message for the peer, or counts it as dropped. The callback frame appends the
// encoded message. Queue never blocks.
func (s *Sender) Queue(header, data []byte, expendable bool, frame func(dst []byte) []byte) bool {
	refused := s.Full() && (expendable && s.o.Out.Pending() > s.o.MaxPending || s.o.Out.stalled() >= s.o.Deadline())
	if refused && !s.warned[0].Swap(true) {
		s.o.Dropping("", "")
	}
	if refused || !s.o.Out.add(len(header)+len(data), frame) {
		s.o.Dropped.Add(1)
		return false
	}
	s.o.Traffic.add(header, data)
	return true
}

// Direct is like Queue, for a message to the peer's internal handlers. It makes the publisher wait
// if peer (the Sender's owner) has a backlog, or if the message's stream is paused.
func (s *Sender) Direct(peer broker.Peer, account string, streamOf StreamOf, m *broker.Msg, frame func(dst []byte) []byte) bool {
	if s.Crowded() {
		m.HoldBack(peer)
	}
	if s.streams.some.Load() {
		if p := s.Paused(account, streamOf.Name(m)); p != nil {
			m.HoldBack(p)
			if !p.Admit(m.Size(), m.Expendable()) {
				return false
			}
		}
	}
	return s.Queue(m.Header, m.Data, m.Expendable(), frame)
}

// Frame handles a frame of TypePause, TypeSlowReader or TypeProgress.
func (s *Sender) Frame(t Type, content []byte) error {
	switch t {
	case TypePause:
		return s.streams.frame(content)
	case TypeSlowReader:
		return s.readers.frame(content)
	}
	s.o.Out.progressed()
	return nil
}

// Discard is called after the connection has ended. It counts the messages that are still queued as
// dropped, and returns their number.
func (s *Sender) Discard() int {
	n := s.o.Out.discard()
	s.o.Dropped.Add(uint64(n))
	return n
}

// SetSilent records whether the peer has stopped sending heartbeats. While the peer is silent,
// Behind reports true.
func (s *Sender) SetSilent(silent bool) { s.silent.Store(silent) }

// Silent returns what SetSilent has recorded.
func (s *Sender) Silent() bool { return s.silent.Load() }

// Crowded reports whether the backlog is large enough that publishers should wait briefly after
// each batch of messages.
func (s *Sender) Crowded() bool { return s.o.Out.Pending() > s.o.MaxPending/64 }

// Behind implements [broker.Peer].
func (s *Sender) Behind() bool { return s.o.Out.Pending() > s.o.MaxPending/4 || s.Silent() }

// Full implements [broker.Backlog].
func (s *Sender) Full() bool { return s.o.Out.Pending() > s.o.MaxPending/2 }

// Await implements [broker.Backlog]. It counts only the bytes that were queued before the call, so
// publishers resume in the order in which they began to wait.
func (s *Sender) Await(w broker.Wait) {
	end := s.o.Out.End()
	timer := time.NewTimer(w.Patience)
	defer timer.Stop()
	for late := false; ; {
		ahead, moved := s.o.Out.ahead(end)
		if moved == nil || ahead <= s.o.MaxPending/128 && !s.Silent() || late && ahead <= s.allowance() {
			return
		}
		select {
		case <-moved:
		case <-timer.C:
			late = true
			timer.Reset(pauseThreshold / 5)
		case <-w.Done:
			return
		}
	}
}

// allowance returns the backlog, in bytes, at which a publisher may resume after its brief wait.
// The result is larger for a peer that has stopped reading, so that a short pause of that peer does
// not delay the publisher's other subscribers.
func (s *Sender) allowance() int {
	switch stalled := s.o.Out.stalled(); {
	case stalled >= s.o.Deadline():
		return s.o.Out.Pending()
	case stalled >= pauseThreshold:
		return s.o.MaxPending / 2
	}
	return s.o.MaxPending / 8
}

// Paused implements [broker.Pauser].
func (s *Sender) Paused(account, key string) broker.Pause { return s.streams.find(account, key) }

// SlowReader implements [broker.Pauser].
func (s *Sender) SlowReader(account, subject string) broker.Backlog {
	return s.readers.find(account, subject)
}
