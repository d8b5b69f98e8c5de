package mqtt

import (
	"slices"
	"time"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
)

// A deliverer's messages reach a persistent session in two ways: QoS 0 live, and QoS 1 and 2 through the queue. The
// connection sees all of them live and in order, so it can merge the two ways by the messages' positions.

// orderPatience is how long a message waits for an earlier one that seems lost: the queue may have dropped it or
// taken it for a repeat, and a route may have broken.
const orderPatience = 5 * time.Second

// streamOrder decides when it is a message's turn. It does no I/O, and outbox.mu guards it.
type streamOrder struct {
	streams map[uint64]*streamProgress // by [broker.Position.Stream]
	began   time.Time                  // the connection has had its subscriptions since then
	fetched bool                       // the queue has returned a message
	resumed bool                       // the messages that were queued before the connection are sent
	horizon time.Time                  // the messages that were queued before this time are sent
	idle    time.Time                  // since when the queue has had nothing for an open window, or zero
}

// streamProgress holds the latest sequences of one stream.
type streamProgress struct {
	epoch  uint64
	seen   uint64 // seen live, at any QoS
	held   uint64 // put among the waiting messages
	queued uint64 // left to the queue
	passed uint64 // returned by the queue
}

// turn is the place of a live message in its stream. The zero value is always due.
type turn struct {
	of    *streamProgress
	seq   uint64
	after uint64 // the queue's message that must go first
}

func (s *streamOrder) progressOf(stream uint64) *streamProgress {
	p := s.streams[stream]
	if p == nil {
		p = new(streamProgress)
		if s.streams == nil {
			s.streams = map[uint64]*streamProgress{}
		}
		s.streams[stream] = p
	}
	return p
}

// see records a live message. ok is false for a repeat after a change of leader. The queue ignores its share of the
// repeats, so the others would leave the client with an old value.
func (s *streamOrder) see(at broker.Position, queued bool) (t turn, ok bool) {
	p := s.progressOf(at.Stream)
	switch {
	case at.Epoch != p.epoch && at.Seq <= p.seen: // a restored stream uses sequences again
		*p = streamProgress{}
	case at.Seq < p.seen:
		return t, false
	}
	p.epoch, p.seen = at.Epoch, at.Seq
	if queued {
		p.queued = at.Seq
	}
	return turn{p, at.Seq, p.queued}, true
}

// due reports whether the queue's earlier messages are sent.
func (s *streamOrder) due(t turn) bool {
	if t.of == nil {
		return true
	}
	return t.of.passed >= t.after && (s.resumed || t.after > 0)
}

// giveUp makes t due if the queue has gone on without the earlier message. t has waited since the given time.
func (s *streamOrder) giveUp(t turn, since, now time.Time) {
	overtaken := s.horizon.Sub(since) >= orderPatience
	ranDry := !s.idle.IsZero() && min(now.Sub(s.idle), now.Sub(since)) >= orderPatience
	if overtaken || ranDry {
		s.resumed = true
		t.of.passed = max(t.of.passed, t.after)
	}
}

// pass records that a packet from the queue is sent or skipped. asked is the time of its fetch.
func (s *streamOrder) pass(d *mqttsession.Delivery, asked time.Time) {
	s.fetched = true
	if d.Position.Seq != 0 {
		s.progressOf(d.Position.Stream).passed = d.Position.Seq
	}
	if d.Step == mqttsession.StepPublish && !d.Retained {
		s.horizon = asked.Add(-d.Waited)
	}
	s.resumed = s.resumed || d.Last || s.horizon.Sub(s.began) >= orderPatience
}

// rest records that the queue has had nothing for an open window. Acknowledgements may still be on their way to it.
func (s *streamOrder) rest(now time.Time) {
	s.resumed = s.resumed || !s.fetched
	if s.idle.IsZero() {
		s.idle = now
	}
}

// merger applies a streamOrder to an outbox. It is nil unless the session's queue reports positions.
type merger struct {
	streamOrder
	o      *outbox
	review *time.Timer // set while the first waiting message is not due
	saw    signal      // a live message has come
}

// begin is called when the connection has its stored subscriptions.
func (m *merger) begin() {
	if m != nil {
		m.o.mu.Lock()
		defer m.o.mu.Unlock()
		m.began = time.Now()
	}
}

// offer is [outbox.offer] for a message with a position, at any QoS.
func (m *merger) offer(in *broker.Delivery, l *live, d delivery) bool {
	o := m.o
	o.mu.Lock()
	defer o.mu.Unlock()
	t, ok := m.see(in.Position(), d.qos > 0)
	m.saw.raise()
	if !ok || d.qos > 0 {
		return true
	}
	if !o.busy.Load() && m.due(t) {
		return o.c.sendLive(in, l, &d)
	}
	t.of.held = t.seq
	defer o.drain() // starts the timer
	return !o.closed && o.enqueue(in, l, d, t)
}

// admits reports whether the first waiting message may go. The caller holds o.mu.
func (m *merger) admits(w *waiter) bool {
	if m == nil || m.due(w.turn) {
		return true
	}
	m.giveUp(w.turn, w.since, time.Now())
	if m.due(w.turn) {
		return true
	}
	if m.review == nil {
		m.review = time.AfterFunc(time.Second, func() {
			m.o.mu.Lock()
			defer m.o.mu.Unlock()
			m.review = nil
			m.o.drain()
		})
	}
	return false
}

// before sends the live messages that precede d, a packet from the queue. It may block.
func (m *merger) before(d *mqttsession.Delivery, asked time.Time) {
	if m == nil || !d.Position.Mixed {
		return
	}
	o, seq := m.o, d.Position.Seq
	o.mu.Lock()
	defer o.mu.Unlock()
	p := m.progressOf(d.Position.Stream)
	if queued := asked.Add(-d.Waited); queued.Sub(m.began) > time.Millisecond { // the precision of Waited
		m.awaitLive(p, seq, queued.Add(orderPatience))
	}
	// Usually they are sent. The others wait behind the messages of another stream, or for a lost one.
	for i := 0; p.held > p.passed && i < len(o.waiting); {
		switch w := &o.waiting[i]; {
		case w.turn.of != p:
			i++
		case w.turn.seq > seq:
			return
		default:
			o.launchWaiting(i)
		}
	}
}

// awaitLive waits until a message has come live too, because a route may be slower than the queue. The caller holds
// o.mu, which is released meanwhile.
func (m *merger) awaitLive(p *streamProgress, seq uint64, deadline time.Time) {
	ctx := m.o.c.client.Context()
	for p.seen < seq && time.Now().Before(deadline) && ctx.Err() == nil {
		saw := m.saw.next()
		m.o.mu.Unlock()
		select {
		case <-saw:
		case <-time.After(time.Until(deadline)):
		case <-ctx.Done():
		}
		m.o.mu.Lock()
	}
}

// after sends the live messages that have waited for d.
func (m *merger) after(d *mqttsession.Delivery, asked time.Time) {
	if m == nil || d.Packet == 0 {
		return
	}
	m.o.mu.Lock()
	defer m.o.mu.Unlock()
	m.pass(d, asked)
	if m.o.busy.Load() {
		m.o.moved = asked // the client is not stuck
		m.o.drain()
	}
}

// noteFetch is called with the result of each fetch for an open window.
func (m *merger) noteFetch(list []mqttsession.Delivery, asked time.Time) {
	if m == nil {
		return
	}
	m.o.mu.Lock()
	defer m.o.mu.Unlock()
	if slices.ContainsFunc(list, func(d mqttsession.Delivery) bool { return d.Packet != 0 }) {
		m.idle = time.Time{}
		return
	}
	m.rest(asked)
	m.o.drain()
}
