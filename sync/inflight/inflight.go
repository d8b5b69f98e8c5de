// Package inflight tracks an export's flow control: the batches in flight, the room in the window,
// and the rate. It does no I/O and has no goroutines. Its types are not safe for concurrent use
// unless they say so.
package inflight

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/exportdata"
)

// DefaultWindow is the default limit on an export's bytes in flight.
const DefaultWindow = 8 << 20

// Limiter decides how many bytes of an export may be in flight. An adaptive Limiter learns from the
// acknowledgements.
type Limiter interface {
	// Limit returns the bytes that may be under way now.
	Limit() int64
	// Acked reports acknowledged bytes, and the time since they were sent.
	Acked(bytes int64, after time.Duration)
}

// Fixed is a Limiter that never changes.
type Fixed int64

// Limit returns the fixed size.
func (f Fixed) Limit() int64 { return int64(f) }

// Acked does nothing.
func (Fixed) Acked(int64, time.Duration) {}

// Capped is a Limiter whose result has an upper bound, such as the limit on bytes in flight that
// the hub has set.
type Capped struct {
	Limiter
	Bound int64
}

// Limit returns the smaller of the inner limit and the bound.
func (c Capped) Limit() int64 { return min(c.Limiter.Limit(), c.Bound) }

// SlowStart is a Limiter for an export whose hub has run out of room. The hub drops what it cannot
// store, so the bytes in flight begin small, and grow with those that it acknowledges.
type SlowStart struct {
	Limiter
	acked atomic.Int64
}

const slowStartBytes = 2 << 10

// Allowance returns the bytes that may be at risk now. It is safe for concurrent use.
func (s *SlowStart) Allowance() int64 { return slowStartBytes + s.acked.Load()/2 }

// Limit returns the smaller of the inner limit and the allowance.
func (s *SlowStart) Limit() int64 { return min(s.Limiter.Limit(), s.Allowance()) }

// Acked raises the allowance.
func (s *SlowStart) Acked(bytes int64, after time.Duration) {
	s.acked.Add(bytes)
	s.Limiter.Acked(bytes, after)
}

// Item is one batch under way.
type Item struct {
	End     exportdata.ChainPoint // last sequence covered, and the value of the hash chain at that sequence
	Wire    int64                 // bytes on the wire
	Bytes   int64                 // bytes of its messages
	Msgs    uint64
	Repeats uint64   // messages that are left out because the hub has them
	Gaps    uint64   // number of gaps (ranges of missing sequences)
	Missing uint64   // number of sequences in the gaps
	Damaged []uint64 // sequences that are missing because of damage
	Sent    time.Time

	Withheld uint64 // messages that are left out because they must stay at the edge
}

// ErrAck says that the hub's acknowledgement matches no batch that was sent.
var ErrAck = errors.New("the hub acknowledged a batch that was not sent")

// Window is the sliding window of an export: batches sent and not yet
// acknowledged, in order.
type Window struct {
	limit    Limiter
	items    []Item // a queue; items[head:] are under way
	head     int
	inFlight int64
	through  uint64 // acknowledged up to here
}

// NewWindow returns a window in which everything up to through is
// acknowledged. A nil limiter means Fixed(DefaultWindow).
func NewWindow(through uint64, limit Limiter) *Window {
	if limit == nil {
		limit = Fixed(DefaultWindow)
	}
	return &Window{limit: limit, through: through}
}

// Room returns how many bytes may be sent now. A batch may be larger than that: one batch is always
// allowed when nothing is in flight.
func (w *Window) Room() int64 {
	if w.head == len(w.items) {
		return max(1, w.limit.Limit())
	}
	return w.limit.Limit() - w.inFlight
}

// InFlight returns the bytes and batches under way.
func (w *Window) InFlight() (bytes int64, batches int) {
	return w.inFlight, len(w.items) - w.head
}

// Through returns the sequence acknowledged.
func (w *Window) Through() uint64 { return w.through }

// BatchEnd returns the end (sequence and hash) of the batch in flight whose last sequence is
// through.
func (w *Window) BatchEnd(through uint64) (exportdata.ChainPoint, bool) {
	for _, it := range w.items[w.head:] {
		if it.End.Through == through {
			return it.End, true
		}
	}
	return exportdata.ChainPoint{}, false
}

// Sent records that a batch is in flight.
func (w *Window) Sent(it Item) {
	if w.head > 32 && w.head*2 > len(w.items) {
		w.items = append(w.items[:0], w.items[w.head:]...)
		w.head = 0
	}
	w.items = append(w.items, it)
	w.inFlight += it.Wire
}

// Ack applies the hub's position and calls fn for each batch that it acknowledges. It returns
// ErrAck if the position is not the end of a batch in flight. An old position changes nothing.
func (w *Window) Ack(through uint64, chain exportdata.Chain, now time.Time, fn func(Item)) error {
	if through <= w.through {
		return nil
	}
	end := w.head
	for end < len(w.items) && w.items[end].End.Through < through {
		end++
	}
	if end == len(w.items) || w.items[end].End != (exportdata.ChainPoint{Through: through, Chain: chain}) {
		return fmt.Errorf("position %d: %w", through, ErrAck)
	}
	for ; w.head <= end; w.head++ {
		it := w.items[w.head]
		w.inFlight -= it.Wire
		w.limit.Acked(it.Wire, now.Sub(it.Sent))
		if fn != nil {
			fn(it)
		}
	}
	w.through = through
	return nil
}

// meterSpan is the time over which a Meter averages, in seconds.
const meterSpan = 10

// Meter measures a rate over the last ten seconds. The zero value is ready.
type Meter struct {
	buckets [meterSpan + 1]struct {
		second      int64
		msgs, bytes uint64
	}
	start int64
}

// Add counts messages and bytes at now.
func (m *Meter) Add(now time.Time, msgs, bytes uint64) {
	s := now.Unix()
	if m.start == 0 {
		m.start = s
	}
	b := &m.buckets[s%int64(len(m.buckets))]
	if b.second != s {
		b.second, b.msgs, b.bytes = s, 0, 0
	}
	b.msgs += msgs
	b.bytes += bytes
}

// Rate returns messages and bytes per second at now.
func (m *Meter) Rate(now time.Time) (msgs, bytes float64) {
	s := now.Unix()
	for _, b := range m.buckets {
		if b.second > s-meterSpan && b.second <= s {
			msgs += float64(b.msgs)
			bytes += float64(b.bytes)
		}
	}
	// In the first ten seconds, average only over the time since the start.
	span := float64(min(meterSpan, s-m.start)) + float64(now.Nanosecond())/1e9
	span = min(max(span, 1), meterSpan)
	return msgs / span, bytes / span
}
