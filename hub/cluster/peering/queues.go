package peering

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/nats/broker"
)

// These sizes are in bytes.
const (
	chunkSize   = 64 << 10 // a queue adds messages to a chunk of memory until the chunk is this long
	entryHeader = 5        // the header of a message in a chunk: length and type
	queueCost   = 16 << 10 // the approximate memory that a queue's goroutine and decoder use
)

// earlyBit is set in the type byte of a queued request that has arrived before the subscription for
// its reply subject.
const earlyBit = 0x80

// queueKey names what a queue or a pause is about: a stream or a subject of an account.
type queueKey struct{ account, name string }

// queue holds the received messages that wait for one stream. It has its own goroutine, and is
// removed when it is empty.
type queue struct {
	id      queueKey
	chunks  []*[]byte
	bytes   int // the size of the queued messages, including the chunk that is being passed to the broker
	paused  bool
	aliases []string // other names by which the sender knows the stream; the sender was asked to pause the stream under these names too
}

// chunks recycles the memory of queues.
var chunks = sync.Pool{New: func() any { return new([]byte) }}

// newChunk returns a buffer for queueing a message of about the given size. Small messages never
// get a large buffer, because the memory limits count only the messages' own bytes.
func newChunk(size int) *[]byte {
	if c := chunks.Get().(*[]byte); cap(*c) <= 3*max(size, chunkSize) {
		return c
	}
	return new([]byte)
}

// entry describes a message that is added to a queue.
type entry struct {
	stream  queueKey
	typ     Type
	size    int    // the approximate size of the message, in bytes
	paced   bool   // a consumer delivers this message; consumers slow down to the connection's speed, so the message is never dropped
	early   bool   // the subscription to the message's reply subject has not reached this node yet; see Origins
	subject string // the subject that the stream's leader subscribes to; a sender in another cluster knows the stream only by this subject
}

// queues holds the per-stream queues of one inbox. Together they may use twice MaxPending, and only
// at that limit does the inbox stop reading the connection. Long before that, the sender is asked
// to pause the stream whose queue grows. A long queue counts only partly towards the limit, so that
// one blocked stream cannot stop the whole connection. It is the sender that limits the length of
// such a queue.
type queues struct {
	ctx       context.Context
	o         InboxOptions
	decoders  sync.Pool
	workers   sync.WaitGroup
	shrunk    chan struct{}
	discarded atomic.Int64 // the number of discarded messages

	// Only the goroutine that reads the connection uses these fields.
	fresh      []*queue // queues that have no goroutine yet
	overflowed bool

	mu       sync.Mutex // guards the fields below, and those of each queue
	byStream map[queueKey]*queue
	bytes    int
	beyond   int // the bytes in long queues that do not count against the shared limit
}

func newQueues(ctx context.Context, o InboxOptions) *queues {
	s := &queues{ctx: ctx, o: o, shrunk: make(chan struct{}, 1), byStream: map[queueKey]*queue{}}
	s.decoders.New = func() any { return newDecoder(o.Account, func(p *broker.Publisher) { p.PaceYielding(ctx.Done()) }) }
	return s
}

func (s *queues) roomLocked() int { return 2*s.o.MaxPending - s.bytes + s.beyond }

// growLocked adds n bytes to a queue's recorded size; n may be negative.
func (s *queues) growLocked(q *queue, n int) {
	if share := s.o.MaxPending / 8; s.o.Feedback != nil {
		s.beyond += max(q.bytes+n, share) - max(q.bytes, share)
	}
	q.bytes += n
	s.bytes += n
}

// early reports whether a request has arrived at this node before the subscription to its reply
// subject.
func (s *queues) early(origin string, r *relay, reply []byte) bool {
	return s.o.Origins != nil && len(reply) > 0 && !broker.CrossedGateway(reply) && !s.o.Origins.Listens(origin, r.Publisher, reply)
}

// windowLocked returns the queue length at which the sender is asked to pause the queue's stream.
// It shrinks as other queues fill.
func (s *queues) windowLocked() int {
	return max((s.o.MaxPending/2-s.bytes)/4, s.o.MaxPending/128)
}

// add appends a message to its stream's queue. If the sender cannot be asked to pause, add drops
// the message once the queue is more than twice as long as the space that remains for all queues.
// That leaves space for the other queues.
func (s *queues) add(e entry, content func(dst []byte) []byte) (added, full bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.byStream[e.stream]
	if q == nil {
		q = &queue{id: queueKey{e.stream.account, strings.Clone(e.stream.name)}}
		s.byStream[q.id], s.fresh = q, append(s.fresh, q)
		s.bytes += queueCost
	} else if s.o.Feedback == nil && !e.paced && q.bytes > 2*s.roomLocked() {
		if !s.overflowed {
			s.overflowed = true
			s.o.Overflow(q.id.account, q.id.name)
		}
		return false, false
	}
	s.growLocked(q, q.push(e, content))
	if !q.paused && q.bytes > s.windowLocked() {
		q.paused = true
		s.reportLocked(q, q.id.name)
	}
	if q.paused && e.subject != "" {
		if alias := broker.AnyLeader + e.subject; !slices.Contains(q.aliases, alias) {
			q.aliases = append(q.aliases, alias)
			s.reportLocked(q, alias)
		}
	}
	return true, s.roomLocked() <= 0
}

// push appends a message and returns its size.
func (q *queue) push(e entry, content func(dst []byte) []byte) int {
	if n := len(q.chunks); n == 0 || len(*q.chunks[n-1]) >= chunkSize {
		q.chunks = append(q.chunks, newChunk(e.size))
	}
	last := q.chunks[len(q.chunks)-1]
	at := len(*last)
	if e.early {
		e.typ |= earlyBit
	}
	*last = content(append(*last, 0, 0, 0, 0, byte(e.typ)))
	size := len(*last) - at
	binary.BigEndian.PutUint32((*last)[at:], uint32(size))
	return size
}

// reportLocked tells the sender whether to pause the queue's stream. It sends one frame for each of
// the given names of the stream.
func (s *queues) reportLocked(q *queue, names ...string) {
	if s.o.Feedback == nil {
		return
	}
	backlog := 0
	if q.paused {
		backlog = q.bytes
	}
	for _, name := range names {
		sendPause(s.o.Feedback, TypePause, queueKey{q.id.account, name}, backlog)
	}
}

// flush is called after the messages of one chunk have been published, and waits for their
// congested receivers. Meanwhile it keeps reporting to the sender that the queue is not stuck.
func (s *queues) flush(d *decoder, q *queue) {
	if slices.ContainsFunc(d.touched, (*relay).HeldBack) {
		defer repeat(max(s.o.Deadline()/heldDivisor, time.Millisecond), func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			if q.paused {
				s.reportLocked(q, q.id.name)
				s.reportLocked(q, q.aliases...)
			}
		})()
	}
	d.flush()
}

// has reports whether any messages for a stream are queued, or are being passed to the broker.
func (s *queues) has(id queueKey) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byStream[id] != nil
}

// awaitRoom waits until the queues have space, or the connection ends.
func (s *queues) awaitRoom() {
	for full := true; full; {
		select {
		case <-s.shrunk:
		case <-s.ctx.Done():
			return
		}
		s.mu.Lock()
		full = s.roomLocked() <= 0
		s.mu.Unlock()
	}
}

// start starts a goroutine for each new queue. It is called after a batch of received messages, so
// that each goroutine gets the whole batch at once.
func (s *queues) start() {
	for _, q := range s.fresh {
		s.workers.Go(func() { s.run(q) })
	}
	s.fresh = slices.Delete(s.fresh, 0, len(s.fresh))
}

func (s *queues) run(q *queue) {
	d := s.decoders.Get().(*decoder)
	defer s.decoders.Put(d)
	defer d.forget()
	for chunk := s.next(q, 0); chunk != nil; {
		s.deliver(d, *chunk)
		s.flush(d, q)
		done := len(*chunk)
		*chunk = (*chunk)[:0]
		if cap(*chunk) <= keepBuffer {
			chunks.Put(chunk)
		}
		chunk = s.next(q, done)
	}
}

// next subtracts the size of the chunk just passed to the broker (done) from the queue, and returns
// the next chunk. If there is none, it removes the queue and returns nil.
func (s *queues) next(q *queue, done int) *[]byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.growLocked(q, -done)
	select {
	case s.shrunk <- struct{}{}:
	default:
	}
	if q.paused {
		q.paused = q.bytes > s.windowLocked()/2
		s.reportLocked(q, q.id.name)
		s.reportLocked(q, q.aliases...)
		if !q.paused {
			q.aliases = nil
		}
	}
	if len(q.chunks) == 0 {
		delete(s.byStream, q.id)
		s.bytes -= queueCost
		return nil
	}
	chunk := q.chunks[0]
	q.chunks = slices.Delete(q.chunks, 0, 1)
	return chunk
}

// deliver passes a chunk to the broker. The inbox has already validated its messages.
func (s *queues) deliver(d *decoder, chunk []byte) {
	var synced []string // the nodes whose subscriptions this call has already waited for; once per node is enough, because all messages of the chunk arrived before that wait
	awaitInbox := func(origin string, r *relay, reply []byte) {
		if !slices.Contains(synced, origin) && s.early(origin, r, reply) {
			synced = append(synced, origin)
			r.FlushRead()
			s.o.Origins.Sync(origin)
		}
	}
	for len(chunk) > 0 {
		size, mark := binary.BigEndian.Uint32(chunk), chunk[entryHeader-1]
		t, early, content := Type(mark&^earlyBit), mark&earlyBit != 0, chunk[entryHeader:size:size]
		chunk = chunk[size:]
		if s.ctx.Err() != nil {
			s.discarded.Add(1)
		} else if t == TypeDirected {
			if m, r, _ := d.directed(content); r != nil {
				if early {
					awaitInbox(m.Client.Server, r, m.Reply)
				}
				r.Direct(m)
			}
		} else if m, r, _ := d.message(content); r != nil {
			if early {
				awaitInbox("", r, m.Reply)
			}
			s.o.Deliver(t, r.Publisher, m)
		}
	}
}
