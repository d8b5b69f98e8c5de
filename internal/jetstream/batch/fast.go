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

// In a fast batch (ADR-50), the server stores messages as they arrive and acknowledges them only
// periodically. The client puts the batch parameters at the end of each reply subject:
// "ID.FLOW.GAPS.SEQUENCE.OPERATION.$FI".

// The operations that a message of a fast batch can request in its reply subject.
const (
	Start    = iota // first message
	Append          // further message
	Commit          // last message
	End             // commits the batch without storing a message
	fastPing        // requests the batch's progress without storing a message
)

const (
	maxFastBatches = 1000   // open batches per stream
	maxFastTotal   = 50_000 // open batches across all streams
	// fastPace is the largest number of messages between two acknowledgements of a fast batch. If a
	// stream has several open batches, each gets an equal share of this number.
	fastPace    = 500
	defaultFlow = 10
)

var fastSuffix = []byte(".$FI")

// IsFast reports whether a message with that reply subject belongs to a fast batch.
func IsFast(reply []byte) bool { return bytes.HasSuffix(reply, fastSuffix) }

// Message is a message of a fast batch. It is also attached to the proposal of its log record, so
// that the result of applying the record can be matched to the message.
type Message struct {
	Reply       []byte    // reply subject
	Head        []byte    // head of the log record; the buffer is reused
	Parts       [3][]byte // head, header and data of the log record
	NoAck       bool      // the stream has no_ack set
	Unsupported bool      // the message requires a higher API level

	ID   []byte // batch ID; aliases Reply
	flow uint64 // acknowledgement interval that the client requests, in messages
	gaps bool   // the client lets the batch continue after a lost or refused message
	seq  uint64 // sequence within the batch
	op   int

	owner  *Fast
	batch  *fastBatch
	number uint64 // batch number; see command.Fast
	begins bool   // the message starts a batch
	store  bool   // the message is proposed to the log
	begun  bool   // Fast.begin has run for the message
	over   bool   // no further response is due

	// The result of applying the message's record.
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

// Owner returns the stream's set of fast batches to which the message was passed with [Fast.Take].
func (m *Message) Owner() *Fast { return m.owner }

// Result stores the result of applying the message's record.
func (m *Message) Result(r *stream.Result) {
	m.stored, m.duplicate, m.Refused = r.Seq, r.Duplicate, r.Refused
}

func (m *Message) Release() {
	m.Parts, m.owner, m.batch = [3][]byte{}, nil, nil
	fastPool.Put(m)
}

// Parse parses the reply subject and reports whether it is valid.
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

// fastBatch is the state of one batch ID. New messages arrive before the results of earlier ones
// are known, and the responses depend on those results. So the state of incoming messages (in) is
// separate from the state of responses (out).
type fastBatch struct {
	id      string
	slot    int // index in Fast.slots
	last    time.Time
	waiting []*Message    // messages that have not been responded to yet, oldest first
	marked  bool          // the batch is listed in Fast.touched
	idle    chan struct{} // closed when the list in waiting becomes empty; nil if no caller waits for that

	in struct { // state of the incoming messages
		open   bool
		gaps   bool
		seq    uint64 // batch sequence of the last message
		number uint64 // the number that identifies the batch in log records; see command.Fast
	}
	out struct { // state of the responses
		open   bool
		gaps   bool
		seq    uint64 // batch sequence of the last message
		stored uint64 // stream sequence of the last stored message
		acked  uint64 // batch sequence of the last acknowledgement
		every  uint64 // current acknowledgement interval, in messages
		most   uint64 // upper bound of the acknowledgement interval
	}
}

// Fast holds the open fast batches of one stream.
type Fast struct {
	stream string
	send   func(reply, doc []byte) // publishes a response
	total  *atomic.Int64           // open batches across all streams

	mu      sync.Mutex
	byID    map[string]*fastBatch
	slots   []*fastBatch // a nil entry is a free slot
	touched []*fastBatch
	reaper  reaper
	closed  bool
}

// NewFast returns an empty set of fast batches for a stream. total counts the batches of all
// streams. say publishes a response.
func NewFast(stream string, total *atomic.Int64, say func(reply, doc []byte)) *Fast {
	return &Fast{stream: stream, total: total, send: say}
}

// Undecided returns a channel if m starts a batch whose ID belongs to an open batch with records
// that are not applied yet. The caller must wait for the channel to close, because the meaning of m
// depends on those records. If one of them is refused, the old batch has ended and m starts a new
// one. Otherwise m is a client error. In all other cases Undecided returns nil.
func (f *Fast) Undecided(m *Message) <-chan struct{} {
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

// Take accepts a message and sends any responses that are already determined. If store is true, the
// caller must propose the message with the returned batch number (see [command.Fast]), and call
// Settle after the record is applied.
func (f *Fast) Take(m *Message, now time.Time) (number uint64, store bool, refused *api.Error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	b := f.byID[string(m.ID)]
	if b == nil {
		b, refused = f.open(m)
		if refused != nil {
			return 0, false, refused
		}
	}
	b.last = now
	b.classify(m)
	m.owner, m.batch = f, b
	b.waiting = append(b.waiting, m)
	store = m.store
	if !b.in.gaps {
		number = m.number
	}
	f.advance(b) // this may return m to its pool, so do not use m afterwards
	return number, store, nil
}

// open allocates a new batch.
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

// classify decides whether a message is stored, and updates b.in, the state of the batch's incoming
// messages.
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

// Fail responds to a message that the log did not accept. The later messages of the batch are not
// stored either, unless the client has allowed gaps in the batch.
func (f *Fast) Fail(m *Message, refused *api.Error) {
	f.mu.Lock()
	if in := &m.batch.in; in.number == m.number && !in.gaps {
		in.open = false
	}
	m.Refused = refused
	f.mu.Unlock()
	f.Settle(m)
}

// Abandon ends the batch of a message whose outcome is unknown. The client gets no response, and
// its later messages fail with an unknown batch ID.
func (f *Fast) Abandon(m *Message) {
	f.mu.Lock()
	m.begun, m.over = true, true
	m.batch.close(m)
	f.mu.Unlock()
	f.Settle(m)
}

// Settle responds to messages whose records have been applied. They may belong to different
// streams.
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

// Settle responds to messages whose records have been applied, and to the messages queued after
// them.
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

// advance responds to a batch's messages in order. It stops at the first message whose result is
// not known yet.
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

// begin sends the responses that do not depend on the message's result. It reports whether no
// further response is due.
func (f *Fast) begin(b *fastBatch, m *Message) (over bool) {
	out := &b.out
	if m.begins {
		out.open, out.gaps, out.seq, out.stored, out.acked = true, m.gaps, 0, 0, 0
		out.most = min(m.flow, fastPace)
		out.every = out.most
		if len(f.byID) > 1 {
			out.every = 1 // other batches are open, so acknowledge every message at first; pace then raises the interval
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

// finish sends the response for a message whose record has been applied.
func (f *Fast) finish(b *fastBatch, m *Message) {
	out := &b.out
	last := m.op == Commit
	switch {
	case m.duplicate:
		f.pace(b, m)
		if !last {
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

// pace sends an acknowledgement if one is due, and reports whether it did. It also adjusts the
// number of messages between acknowledgements: the fewer open batches the stream has, the larger
// that number becomes.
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

// commit ends a batch and sends its final acknowledgement.
func (f *Fast) commit(b *fastBatch, m *Message) {
	b.close(m)
	f.send(m.Reply, AppendAck(nil, f.stream, b.id, b.out.stored, b.out.seq, false))
}

// close ends the batch that m belongs to. It leaves b.in open if the client has already started a
// new batch with the same ID.
func (b *fastBatch) close(m *Message) {
	b.out.open = false
	if b.in.number == m.number {
		b.in.open = false
	}
}

// Progress responses of a fast batch.
type (
	fastAck struct {
		Type     string `json:"type"`
		Seq      uint64 `json:"seq"`  // messages up to this batch sequence are stored
		Messages uint64 `json:"msgs"` // number of messages until the next acknowledgement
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
	if b, err := json.Marshal(doc); err == nil { // cannot fail for numbers and strings
		f.send(m.Reply, b)
	}
}

func (f *Fast) refuse(m *Message, refused *api.Error) {
	if !m.NoAck {
		f.send(m.Reply, api.AppendPubErr(nil, f.stream, refused))
	}
}

// forget drops a batch that has no pending responses.
func (f *Fast) forget(b *fastBatch) {
	if f.closed {
		return
	}
	f.slots[b.slot] = nil
	delete(f.byID, b.id)
	f.total.Add(-1)
}

// reap drops batches that have timed out.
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

// Close drops all batches. Messages whose records are in flight still get their responses.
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
