package transfer

import (
	"errors"
	"sync"
	"sync/atomic"

	"petiole/sync/frame"
)

// A message beyond a frame takes memory at the hub before it can be handed on. Its
// stream is never left unread for that: what is unread fills the connection's
// receive window, which all streams of an edge share, and then nothing of that edge
// arrives any more. So the edge sends few such messages at a time, and where the
// hub has no memory for more, an export gives way and is offered again.

// errCrowded says that there is no memory for more of a large message now.
var errCrowded = errors.New("no memory for large messages")

// crowded is what the edge is told of that.
var crowded = frame.Error{
	Code: frame.CodeStorage, RetryAfter: 1,
	Text: "the hub receives as many large messages as it has memory for; this export goes on in a moment",
}

// Memory for messages beyond a frame, as a multiple of the largest one.
const (
	largePerEdge = 2
	largeInAll   = 8
)

// largest returns the most octets that a batch with one message has: what it adds to
// the message is less than two frames.
func largest(maxMessage int) int64 { return int64(maxMessage) + 2*frame.MaxFrame }

// Budget counts the octets of large messages that are being received, of an edge and
// of all.
type Budget struct {
	of   *Budget // nil: of all
	Max  int64
	used atomic.Int64
}

// NewBudget returns the budget of a hub that takes messages of up to maxMessage bytes.
func NewBudget(maxMessage int) *Budget { return &Budget{Max: largeInAll * largest(maxMessage)} }

// Used returns the bytes in use.
func (p *Budget) Used() int64 { return p.used.Load() }

// take counts n more octets if there is room for them.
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

// largeAtOnce is how many exports of an edge send large messages at a time.
const largeAtOnce = 2

// turns is who of an edge's exports may send large messages. A turn ends when the
// hub has acknowledged them.
type turns struct {
	free    chan struct{}
	waiting atomic.Int32
}

func newTurns() *turns { return &turns{free: make(chan struct{}, largeAtOnce)} }

// turn is one export's share in them.
type turn struct {
	of *turns

	mu      sync.Mutex
	through uint64 // the last large message sent in this turn; 0: it is not ours
}

// take waits for a turn to send a large message with that sequence. It returns false
// if done is closed first. Who has a turn keeps it while nobody waits; acked signals
// that the hub has acknowledged something.
func (t *turn) take(through uint64, acked <-chan struct{}, done <-chan struct{}) bool {
	for {
		t.mu.Lock()
		ours := t.through != 0
		if ours && t.of.waiting.Load() == 0 {
			t.through = through
			t.mu.Unlock()
			return true
		}
		t.mu.Unlock()
		if !ours {
			break
		}
		select {
		case <-acked:
		case <-done:
			return false
		}
	}
	t.of.waiting.Add(1)
	defer t.of.waiting.Add(-1)
	select {
	case t.of.free <- struct{}{}:
	case <-done:
		return false
	}
	t.mu.Lock()
	t.through = through
	t.mu.Unlock()
	return true
}

// acked ends the turn if the hub has all that was sent in it.
func (t *turn) acked(through uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.through != 0 && t.through <= through {
		t.through = 0
		<-t.of.free
	}
}
