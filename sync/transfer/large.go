package transfer

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/sync/export"
	"petiole/sync/frame"
	"petiole/sync/priority"
	"petiole/sync/transport"
)

// The hub must buffer a message larger than a frame until it is complete. It never stops reading a
// lane to save that memory: unread data fills the connection's shared receive window and blocks all
// of the edge's lanes. Instead the edge sends only a few large messages of each priority at a time. If the hub still
// runs out of memory, it ends the export, and the edge offers it again.

// errLargeMemory says that the budget for large messages is used up.
var errLargeMemory = errors.New("no memory for large messages")

// largeMemoryRefusal is sent to the edge in that case.
var largeMemoryRefusal = frame.Error{
	Code: frame.CodeStorage, RetryAfter: 1,
	Text: "the hub receives as many large messages as it has memory for; this export goes on in a moment",
}

// largeStalled ends an export whose large message has paused for too long.
var largeStalled = frame.Error{
	Code: frame.CodeStorage, RetryAfter: 1,
	Text: "the edge stopped sending in the middle of a large message, so it is sent again; if that repeats, check the edge's line",
}

// Memory for messages larger than a frame, as a multiple of the maximum message size.
const (
	largePerEdge = 3 // one for each priority
	largeInAll   = 8
)

// maxHistories bounds the zstd histories that the hub keeps for one edge. It is above the edge's own
// limit, because the hub learns later that a lane has ended.
const maxHistories = 2 * priority.MaxHistories

// errHistories ends an export that would exceed it.
var errHistories = errors.New("the hub keeps no further compression history for this edge; this export goes on in a moment")

// keepHistory implements [frame.Reader.Keep].
func (c *Receiver) keepHistory() (release func(), _ error) {
	if !c.histories.take(1) {
		return nil, errHistories
	}
	return func() { c.histories.give(1) }, nil
}

// largest returns the maximum size of a batch with one message. The batch adds less than two frames
// to the message.
func largest(maxMessage int) int64 { return int64(maxMessage) + 2*frame.MaxFrame }

// Budget limits the bytes of the large messages being received, for one edge or for the whole hub.
type Budget struct {
	of   *Budget // the hub-wide budget that this one is part of; nil in the hub-wide budget itself
	Max  int64
	used atomic.Int64
}

// NewBudget returns the budget of a hub that takes messages of up to maxMessage bytes.
func NewBudget(maxMessage int) *Budget { return &Budget{Max: largeInAll * largest(maxMessage)} }

// Used returns the bytes in use.
func (p *Budget) Used() int64 { return p.used.Load() }

// take reserves n bytes, and reports whether there was room.
func (p *Budget) take(n int64) bool {
	if p == nil {
		return true
	}
	if p.used.Add(n) > p.Max || !p.of.take(n) {
		p.used.Add(-n)
		return false
	}
	return true
}

func (p *Budget) give(n int64) {
	for ; p != nil; p = p.of {
		p.used.Add(-n)
	}
}

// largeAtOnce is how many exports of one priority send large messages at a time. A message of more than
// half the hub's limit counts as two. So each priority needs the memory of one message of that limit.
const largeAtOnce = 2

// weight returns how many of its priority's turns a batch needs.
func (r *run) weight(b *export.Batch) int {
	if limit := r.s.Welcome().MaxMessage; limit > 0 && uint64(b.Bytes) > limit/2 {
		return largeAtOnce
	}
	return 1
}

// turns limits how many exports of one priority send large messages at once. An export's turn ends
// when the hub has acknowledged its large messages.
type turns struct {
	mu      sync.Mutex // also guards the turns
	taken   int
	waiting []*turn // oldest first
}

// turn is one export's handle on its turns.
type turn struct {
	of *turns

	through uint64        // sequence of the last large message of this turn
	weight  int           // 0: the export neither has a turn nor waits for one
	granted chan struct{} // closed when the turn begins
}

// take waits for a turn to send the large message with that sequence. It returns false if done is
// closed first. An export keeps its turn while no other export waits. acked signals an
// acknowledgement from the hub.
func (t *turn) take(through uint64, weight int, acked <-chan struct{}, done <-chan struct{}) bool {
	all := t.of
	all.mu.Lock()
	for t.weight > 0 {
		if len(all.waiting) == 0 && weight <= t.weight {
			t.through = through
			all.mu.Unlock()
			return true
		}
		all.mu.Unlock()
		select {
		case <-acked:
		case <-done:
			return false
		}
		all.mu.Lock()
	}
	t.through, t.weight, t.granted = through, weight, make(chan struct{})
	all.waiting = append(all.waiting, t)
	all.grant()
	all.mu.Unlock()
	select {
	case <-t.granted:
		return true
	case <-done:
		return false
	}
}

// grant begins the turns that have room. The caller holds mu.
func (all *turns) grant() {
	for len(all.waiting) > 0 && all.taken+all.waiting[0].weight <= largeAtOnce {
		all.taken += all.waiting[0].weight
		close(all.waiting[0].granted)
		all.waiting = slices.Delete(all.waiting, 0, 1)
	}
}

// acked ends the turn, or the wait for it, if the hub has acknowledged all its messages.
func (t *turn) acked(through uint64) {
	all := t.of
	all.mu.Lock()
	defer all.mu.Unlock()
	if t.weight == 0 || t.through > through {
		return
	}
	if i := slices.Index(all.waiting, t); i >= 0 {
		all.waiting = slices.Delete(all.waiting, i, i+1)
	} else {
		all.taken -= t.weight
	}
	t.weight = 0
	all.grant()
}

// patience ends the read of a large message when none of the edge's lanes has delivered a byte for a
// while. The message itself may take any time: the line may be slow, or busy with more urgent lanes.
type patience struct {
	conn    *priority.Conn
	lane    transport.ReceiveLane
	timeout time.Duration

	mu    sync.Mutex
	timer *time.Timer // nil between large messages
}

// start begins to watch, unless that has happened.
func (p *patience) start() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timer == nil {
		p.timer = time.AfterFunc(p.timeout, p.check)
	}
}

func (p *patience) check() {
	p.mu.Lock()
	defer p.mu.Unlock()
	timeout := p.timeout
	if p.conn.Limits().Rate > 0 { // the lanes may have to pay a minute's debt first
		timeout += time.Minute
	}
	switch left := timeout - time.Since(p.conn.LastRead()); {
	case p.timer == nil:
	case left > 0:
		p.timer.Reset(left)
	default:
		p.lane.SetReadDeadline(time.Now())
	}
}

// stop ends the watch.
func (p *patience) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timer != nil {
		p.timer.Stop()
		p.timer = nil
		p.lane.SetReadDeadline(time.Time{})
	}
}
