package batch

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/stream"
)

// Fast batches (ADR-50): a client publishes many messages in a row, which are stored as they
// come, and hears of them now and then only. What it wants is the end of each message's
// reply subject: "ID.FLOW.GAPS.SEQUENCE.OPERATION.$FI".

// Operations of a message.
const (
	Start    = iota // the first
	Append          // another one
	Commit          // the last one
	End             // none: the one before was the last
	fastPing        // none: the client asks how far it is
)

const (
	maxFastBatches = 1000   // under way in a stream
	maxFastTotal   = 50_000 // in all
	// fastPace is how many messages all batches of a stream together send before one
	// of them is to hear how far it is.
	fastPace    = 500
	defaultFlow = 10
)

var fastSuffix = []byte(".$FI")

// IsFast reports whether a message with that reply subject belongs to a fast batch.
func IsFast(reply []byte) bool { return bytes.HasSuffix(reply, fastSuffix) }

// Message is a message of a fast batch. It is the tag of its record.
type Message struct {
	Reply       []byte    // subject for answers
	Head        []byte    // of its record, reused
	Parts       [3][]byte // of its record
	NoAck       bool      // the stream does not acknowledge
	Unsupported bool      // it requires more than this server knows

	ID   []byte // of the batch; part of Reply
	flow uint64 // the client wants to hear of so many messages at a time
	gaps bool   // it does not mind gaps
	seq  uint64 // in the batch
	op   int

	owner  *Fast
	batch  *fastBatch
	number uint64 // of the batch, see command.Fast
	begins bool   // it begins a batch
	store  bool   // it goes through the log
	begun  bool   // what can be said before it is stored has been said
	over   bool   // and there is nothing else to say

	// What became of it in the log.
	done      bool
	stored    uint64 // sequence in the stream
	duplicate bool
	Refused   *api.Error
}

var fastPool = sync.Pool{New: func() any { return new(Message) }}

func NewMessage(reply []byte) *Message {
	m := fastPool.Get().(*Message)
	*m = Message{Reply: append(m.Reply[:0], reply...), Head: m.Head[:0]}
	return m
}

// Of returns the batches that the message was taken by.
func (m *Message) Of() *Fast { return m.owner }

// Result takes over what became of the message in the log.
func (m *Message) Result(r *stream.Result) {
	m.stored, m.duplicate, m.Refused = r.Seq, r.Duplicate, r.Refused
}

func (m *Message) Release() {
	m.Parts, m.owner, m.batch = [3][]byte{}, nil, nil
	fastPool.Put(m)
}

// Parse reads the reply subject; it reports whether that makes sense.
func (m *Message) Parse() bool {
	rest := bytes.TrimSuffix(m.Reply, fastSuffix)
	ok := true
	token := func() string {
		i := bytes.LastIndexByte(rest, '.')
		if i < 0 {
			ok = false
			return ""
		}
		t := rest[i+1:]
		rest = rest[:i]
		return string(t)
	}
	op, err := strconv.ParseUint(token(), 10, 8)
	if err != nil || op > fastPing {
		return false
	}
	m.op = int(op)
	if m.seq, err = strconv.ParseUint(token(), 10, 64); err != nil || m.seq == 0 || m.seq+1 == 0 {
		return false
	}
	switch first := m.seq == 1; m.op {
	case Start:
		ok = ok && first
	case Append, End:
		ok = ok && !first
	}
	switch token() {
	case "ok":
		m.gaps = true
	case "fail":
	default:
		return false
	}
	if m.flow, err = strconv.ParseUint(token(), 10, 32); err != nil || m.flow == 0 {
		m.flow = defaultFlow
	}
	start := bytes.LastIndexByte(rest, '.')
	m.ID = rest[start+1:]
	return ok && start >= 0
}

// fastBatch is the batch of an id. Messages come before it is known what became of those
// before them, which is what the answers depend on: hence a state for each end.
type fastBatch struct {
	id      string
	slot    int // among those of the stream
	last    time.Time
	waiting []*Message    // have not been answered, oldest first
	marked  bool          // settle is going to look at it
	idle    chan struct{} // closed when nothing is waiting; nil if nobody wants to know

	in struct { // for what comes in
		open   bool
		gaps   bool
		seq    uint64 // of the last message
		number uint64 // see command.Fast
	}
	out struct { // for what is answered
		open   bool
		gaps   bool
		seq    uint64 // of the last message
		stored uint64 // likewise, in the stream
		acked  uint64 // up to where the client has heard
		every  uint64 // after how many messages it hears again
		most   uint64 // that may be
	}
}

// Fast are those of a stream.
type Fast struct {
	stream string
	send   func(reply, doc []byte) // publishes an answer
	total  *atomic.Int64           // of all streams

	mu      sync.Mutex
	byID    map[string]*fastBatch
	slots   []*fastBatch // nil: free
	touched []*fastBatch
	reaper  reaper
	closed  bool
}

// NewFast returns the fast batches of a stream. total counts those of all streams, say
// publishes an answer.
func NewFast(stream string, total *atomic.Int64, say func(reply, doc []byte)) *Fast {
	return &Fast{stream: stream, total: total, send: say}
}

// Unsure returns a channel if it depends on messages in the log what m is: it begins another
// batch if one of them is refused, and is a mistake otherwise. It is closed when that is known.
func (f *Fast) Unsure(m *Message) <-chan struct{} {
	if m.seq != 1 || m.op == fastPing {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	b := f.byID[string(m.ID)]
	if b == nil || !b.in.open || b.in.gaps || len(b.waiting) == 0 {
		return nil
	}
	if b.idle == nil {
		b.idle = make(chan struct{})
	}
	return b.idle
}

// Take takes in a message and answers what can be answered yet. If store is true, the
// message is to be proposed with that number (see [command.Fast]), and settled when it
// was applied.
func (f *Fast) Take(m *Message, now time.Time) (number uint64, store bool, refused *api.Error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	b := f.byID[string(m.ID)]
	if b == nil {
		if b, refused = f.open(m); refused != nil {
			return 0, false, refused
		}
	}
	b.last = now
	b.classify(m)
	m.owner, m.batch = f, b
	b.waiting = append(b.waiting, m)
	if store = m.store; !b.in.gaps {
		number = m.number
	}
	f.advance(b) // which may release m
	return number, store, nil
}

// open makes room for another batch.
func (f *Fast) open(m *Message) (*fastBatch, *api.Error) {
	switch {
	case f.closed:
		return nil, api.ErrStreamNotFound
	case m.seq != 1 || m.op == fastPing:
		return nil, api.ErrBatchPublishUnknownBatchID
	case len(f.byID) >= maxFastBatches || f.total.Load() >= maxFastTotal:
		return nil, api.ErrBatchPublishTooManyInflight
	}
	b := &fastBatch{id: string(m.ID), slot: slices.Index(f.slots, nil)}
	if b.slot < 0 {
		b.slot = len(f.slots)
		f.slots = append(f.slots, nil)
	}
	f.slots[b.slot] = b
	if f.byID == nil {
		f.byID = map[string]*fastBatch{}
	}
	f.byID[b.id] = b
	f.total.Add(1)
	f.reaper.begin(f.reap)
	return b, nil
}

// classify decides whether a message is to be stored.
func (b *fastBatch) classify(m *Message) {
	in := &b.in
	if !in.open {
		if m.seq != 1 || m.op == fastPing {
			return
		}
		m.begins = true
		in.open, in.gaps, in.seq = true, m.gaps, 0
		in.number = rand.Uint64()/command.FastSlots*command.FastSlots + uint64(b.slot) //nolint:gosec // it only has to differ
	}
	m.number = in.number
	switch {
	case m.Unsupported:
		in.open = false
	case m.op == fastPing && m.seq <= in.seq:
	case m.seq == in.seq+1 && m.op != fastPing, m.seq > in.seq && in.gaps:
		in.seq = m.seq
		in.open = m.op != Commit && m.op != End
		m.store = m.op != End && m.op != fastPing
	default:
		in.open = false
	}
}

// Fail settles a message that has not come into the log. Those behind it must not, either,
// if the client minds gaps.
func (f *Fast) Fail(m *Message, refused *api.Error) {
	f.mu.Lock()
	if in := &m.batch.in; in.number == m.number && !in.gaps {
		in.open = false
	}
	m.Refused = refused
	f.mu.Unlock()
	f.Settle(m)
}

// Abandon gives up the batch of a message of which nobody knows whether it will be stored.
// The client hears nothing of it; what it sends next belongs to no batch.
func (f *Fast) Abandon(m *Message) {
	f.mu.Lock()
	m.begun, m.over = true, true
	m.batch.close(m)
	f.mu.Unlock()
	f.Settle(m)
}

// Settle answers messages of any streams whose records have been applied.
func Settle(list []*Message) {
	for len(list) > 0 {
		n := 1
		for n < len(list) && list[n].owner == list[0].owner {
			n++
		}
		list[0].owner.Settle(list[:n]...)
		list = list[n:]
	}
}

// Settle answers messages whose records have been applied, and what has waited for that.
func (f *Fast) Settle(msgs ...*Message) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, m := range msgs {
		m.done = true
		if b := m.batch; !b.marked {
			b.marked = true
			f.touched = append(f.touched, b)
		}
	}
	for _, b := range f.touched {
		b.marked = false
		f.advance(b)
	}
	clear(f.touched)
	f.touched = f.touched[:0]
}

// advance answers the messages of a batch in their order, as far as it is known what
// became of them.
func (f *Fast) advance(b *fastBatch) {
	n := 0
	for _, m := range b.waiting {
		if !m.begun {
			m.begun, m.over = true, f.begin(b, m)
		}
		if m.store && !m.done {
			break
		}
		if !m.over {
			f.finish(b, m)
		}
		m.Release()
		n++
	}
	b.waiting = slices.Delete(b.waiting, 0, n)
	if len(b.waiting) > 0 {
		return
	}
	if b.idle != nil {
		close(b.idle)
		b.idle = nil
	}
	if !b.out.open {
		f.forget(b)
	}
}

// begin says what does not depend on whether a message is stored; it reports whether
// that is all.
func (f *Fast) begin(b *fastBatch, m *Message) (over bool) {
	out := &b.out
	if m.begins {
		out.open, out.gaps, out.seq, out.stored, out.acked = true, m.gaps, 0, 0, 0
		out.most = min(m.flow, fastPace)
		if out.every = out.most; len(f.byID) > 1 {
			out.every = 1 // it gets its share step by step
		}
	}
	switch {
	case !out.open:
		f.refuse(m, api.ErrBatchPublishUnknownBatchID)
		return true
	case m.Unsupported:
		b.close(m)
		f.refuse(m, api.ErrRequiredApiLevel)
		return true
	case m.op == fastPing && m.seq <= out.seq:
		f.sendAck(b, m)
		return true
	case m.op == fastPing:
		f.gap(m, out.seq+1, m.seq+1)
		if !out.gaps {
			f.commit(b, m)
			return true
		}
		out.seq = m.seq
		if !f.pace(b, m) {
			f.sendAck(b, m)
		}
		return true
	case m.seq != out.seq+1:
		f.gap(m, out.seq+1, m.seq)
		if !out.gaps || m.seq <= out.seq {
			f.commit(b, m)
			return true
		}
	}
	out.seq = m.seq
	if m.op == End {
		out.seq--
		f.commit(b, m)
		return true
	}
	if m.op == Start && !m.NoAck {
		f.sendAck(b, m)
	}
	return false
}

// finish says what became of a message that has been through the log.
func (f *Fast) finish(b *fastBatch, m *Message) {
	out := &b.out
	last := m.op == Commit
	switch {
	case m.duplicate:
		if f.pace(b, m); !last {
			return
		}
		if !out.gaps && m.seq == 1 {
			b.close(m)
			f.send(m.Reply, AppendAck(nil, f.stream, b.id, m.stored, 1, true))
			return
		}
	case m.Refused == nil:
		out.stored = m.stored
	case !out.gaps && m.seq == 1:
		b.close(m)
		f.send(m.Reply, api.AppendPubErr(nil, f.stream, m.Refused))
		return
	default:
		f.sendJSON(m, fastError{"err", m.seq, m.Refused})
		if last || !out.gaps {
			out.seq--
			last = true
		}
	}
	if last {
		f.commit(b, m)
		return
	}
	f.pace(b, m)
}

// pace tells the client how far it is, if it is time. With fewer batches in the stream
// it is told less often.
func (f *Fast) pace(b *fastBatch, m *Message) bool {
	out := &b.out
	if out.seq < out.acked+out.every {
		return false
	}
	out.acked += (out.seq - out.acked) / out.every * out.every
	share := max(1, min(out.most, uint64(fastPace/max(1, len(f.byID)))))
	if out.every < share {
		out.every = min(2*out.every, share)
	} else {
		out.every = max(out.every/2, share)
	}
	f.sendAck(b, m)
	return true
}

// commit ends a batch and says what is stored of it.
func (f *Fast) commit(b *fastBatch, m *Message) {
	b.close(m)
	f.send(m.Reply, AppendAck(nil, f.stream, b.id, b.out.stored, b.out.seq, false))
}

// close ends the batch of m. Another one of that id may have begun to come in.
func (b *fastBatch) close(m *Message) {
	b.out.open = false
	if b.in.number == m.number {
		b.in.open = false
	}
}

// Documents that tell a client of its batch.
type (
	fastAck struct {
		Type     string `json:"type"`
		Seq      uint64 `json:"seq"`  // up to which messages have been stored
		Messages uint64 `json:"msgs"` // after how many more it hears again
	}
	fastGap struct {
		Type     string `json:"type"`
		Expected uint64 `json:"last_seq"`
		Seq      uint64 `json:"seq"`
	}
	fastError struct {
		Type  string     `json:"type"`
		Seq   uint64     `json:"seq"`
		Error *api.Error `json:"error"`
	}
)

func (f *Fast) sendAck(b *fastBatch, m *Message) {
	f.sendJSON(m, fastAck{"ack", b.out.acked, b.out.every})
}

func (f *Fast) gap(m *Message, expected, seq uint64) {
	f.sendJSON(m, fastGap{"gap", expected, seq})
}

func (f *Fast) sendJSON(m *Message, doc any) {
	if b, err := json.Marshal(doc); err == nil { // numbers and strings
		f.send(m.Reply, b)
	}
}

func (f *Fast) refuse(m *Message, refused *api.Error) {
	if !m.NoAck {
		f.send(m.Reply, api.AppendPubErr(nil, f.stream, refused))
	}
}

// forget drops a batch that has been answered.
func (f *Fast) forget(b *fastBatch) {
	if f.closed {
		return
	}
	f.slots[b.slot] = nil
	delete(f.byID, b.id)
	f.total.Add(-1)
}

// reap forgets batches that were not continued.
func (f *Fast) reap() {
	f.mu.Lock()
	defer f.mu.Unlock()
	next := batchTimeout
	for _, b := range f.byID {
		if left := batchTimeout - time.Since(b.last); left > 0 {
			next = min(next, left)
		} else if len(b.waiting) == 0 {
			f.forget(b)
		}
	}
	f.reaper.again(next, len(f.byID), f.reap)
}

// Close forgets all batches. Messages on their way through the log are answered still.
func (f *Fast) Close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return
	}
	f.closed = true
	f.total.Add(-int64(len(f.byID)))
	clear(f.byID)
}
