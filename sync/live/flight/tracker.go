package flight

import (
	"context"
	"sync"
	"time"
)

// Tracker follows the acknowledged messages of one connection.
type Tracker struct {
	mark    *Flag
	conn    context.Context
	stalled func() bool

	mu     sync.Mutex      // taken before that of mark
	flight *Flight         // nil if all messages have arrived
	last   time.Time       // when the link took or sent the latest one
	sent   map[uint64]Runs // by channel
	states map[uint64]Runs // like sent, for the retained messages
}

// Track returns a tracker for the connection that ends with conn. stalled reports whether the line or the peer
// holds messages up. It is called without a lock.
func (m *Flag) Track(conn context.Context, stalled func() bool) *Tracker {
	return &Tracker{mark: m, conn: conn, stalled: stalled}
}

// Queued opens the flight for a message that the link has queued.
func (t *Tracker) Queued(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.flight == nil {
		t.flight = t.mark.Begin()
		time.AfterFunc(LandAfter, t.watch)
	}
	t.last = now
}

// Sent records a message that has left. number counts all messages of the channel, from 1.
func (t *Tracker) Sent(channel, number uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sent == nil {
		t.sent = map[uint64]Runs{}
	}
	t.sent[channel], t.last = t.sent[channel].with(number), time.Now()
}

// SentState is Sent for a retained message at any QoS, whose value follows if it is lost.
func (t *Tracker) SentState(channel, number uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.states == nil {
		t.states = map[uint64]Runs{}
	}
	t.states[channel] = t.states[channel].with(number)
}

// States returns the retained messages that a connection that has ended has sent on a channel.
func (t *Tracker) States(channel uint64) Runs {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.states[channel]
}

// watch ends the flight when the peer has had the time to get all its messages.
func (t *Tracker) watch() {
	stalled := t.stalled()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.flight == nil || t.conn.Err() != nil {
		return
	}
	if stalled {
		t.last = time.Now()
	}
	if left := time.Until(t.last.Add(LandAfter)); left > 0 {
		time.AfterFunc(left, t.watch)
		return
	}
	t.flight.End(true)
	t.flight = nil
}

// Land ends the flight, because all its messages have arrived.
func (t *Tracker) Land() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.flight.End(true)
	t.flight = nil
}

// Close returns what a connection that has ended has sent, by channel. The caller must end open, which may be nil.
func (t *Tracker) Close() (sent map[uint64]Runs, open *Flight) {
	t.mu.Lock()
	defer t.mu.Unlock()
	open, t.flight = t.flight, nil
	return t.sent, open
}
