// Package batch keeps what clients publish as one: atomic batches, of which all messages
// are stored or none, and fast ones, whose client hears of them now and then only. It
// knows neither streams nor the log: it says what is to be stored and what to answer.
package batch

import (
	"encoding/json"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/wire"
	"petiole/storage"
)

// Headers and limits of atomic batch publishing (ADR-50).
const (
	headerBatchSeq    = "Nats-Batch-Sequence"
	headerBatchCommit = "Nats-Batch-Commit"

	MaxID           = 64               // bytes of a batch's id
	MaxMessages     = 1000             // messages of a batch
	maxBatches      = 50               // batches under way in a stream
	maxBatchesTotal = 1000             // in all
	maxBatchedBytes = 64 << 20         // of all batches under way
	batchTimeout    = 10 * time.Second // without a further message a batch is given up
)

// AppendAck appends the answer to a batch that has been stored.
func AppendAck(dst []byte, stream, id string, seq, msgs uint64, duplicate bool) []byte {
	dst = api.AppendPubAck(dst, stream, seq, duplicate)
	dst = append(dst[:len(dst)-1], `,"batch":`...)
	quoted, _ := json.Marshal(id) // a string always has a JSON form
	dst = append(dst, quoted...)
	dst = append(dst, `,"count":`...)
	dst = strconv.AppendUint(dst, msgs, 10)
	return append(dst, '}')
}

// atomicBatch is a batch whose commit has not come yet. It is in memory only:
// clients know that before the commit nothing has happened.
type atomicBatch struct {
	msgs   [][]byte // see command.Batch
	bytes  int64
	stored int // what the stream would count for them
	last   time.Time
	// refused is why nothing more is taken of it. The client may ask for answers
	// with the commit only, and is to hear of it then.
	refused *api.Error
}

// Totals are those of all streams.
type Totals struct{ batches, bytes atomic.Int64 }

// Atomic are those of a stream.
type Atomic struct {
	total     *Totals
	room      func(bytes int) *api.Error
	abandoned func(id, reason string) // is told of batches that are given up

	mu     sync.Mutex
	byID   map[string]*atomicBatch
	reaper reaper
	closed bool
}

// NewAtomic returns the atomic batches of a stream. abandoned is told of those that are
// given up. room refuses a batch whose messages so far exceed a limit. Neither may block.
func NewAtomic(total *Totals, room func(bytes int) *api.Error, abandoned func(id, reason string)) *Atomic {
	return &Atomic{total: total, room: room, abandoned: abandoned}
}

// Take adds a message to its batch. If it is the last one, the batch's messages are
// returned.
func (a *Atomic) Take(id string, c *command.Publish) (msgs [][]byte, no *api.Error) {
	if len(id) > MaxID {
		return nil, api.ErrAtomicPublishInvalidBatchID
	}
	v, _ := wire.HeaderValue(c.Header, headerBatchSeq)
	seq, err := strconv.ParseUint(string(v), 10, 64)
	if err != nil {
		return nil, api.ErrAtomicPublishMissingSeq
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	b := a.byID[id]
	if b != nil && b.refused != nil && seq == 1 { // the client begins again
		a.drop(id)
		b = nil
	}
	commit, committing := wire.HeaderValue(c.Header, headerBatchCommit)
	eob := string(commit) == "eob"
	if b == nil {
		if b, no = a.open(id, seq, eob); no != nil {
			return nil, no
		}
	}
	b.last = time.Now()
	if b.refused == nil {
		if no, reason := b.check(c, seq, eob, committing && !eob && string(commit) != "1"); no != nil {
			if a.drop(id); reason != "" {
				a.abandoned(id, reason)
			}
			return nil, no
		}
		if eob { // which closes the batch, and is no message
			b.closeLast()
		} else {
			a.add(id, b, c)
		}
	}
	if b.refused == nil {
		if no := a.room(b.stored); no != nil {
			a.refuse(b, no)
		}
	}
	if !committing {
		return nil, b.refused
	}
	a.drop(id)
	return b.msgs, b.refused
}

// open begins a batch.
func (a *Atomic) open(id string, seq uint64, eob bool) (*atomicBatch, *api.Error) {
	switch {
	case a.closed:
		return nil, api.ErrStreamNotFound
	case tooLarge(seq, eob):
		return nil, api.ErrAtomicPublishTooLargeBatch.With("size", MaxMessages)
	case seq != 1:
		return nil, api.ErrAtomicPublishIncompleteBatch
	case len(a.byID) >= maxBatches || a.total.batches.Load() >= maxBatchesTotal:
		return nil, api.ErrAtomicPublishTooManyInflight
	}
	b := &atomicBatch{}
	if a.byID == nil {
		a.byID = map[string]*atomicBatch{}
	}
	a.byID[id] = b
	a.total.batches.Add(1)
	a.reaper.begin(a.reap)
	return b, nil
}

// check decides whether a batch can go on with a message. The reason is that of the
// event, if there is one.
func (b *atomicBatch) check(c *command.Publish, seq uint64, eob, unknownCommit bool) (no *api.Error, reason string) {
	if unknownCommit {
		return api.ErrAtomicPublishInvalidBatchCommit, ""
	}
	if level, ok := wire.HeaderValue(c.Header, api.HeaderRequiredLevel); ok {
		if !api.SupportsLevel(level) {
			return api.ErrRequiredApiLevel, api.BatchUnsupported
		}
		c.Header = wire.WithoutHeader(nil, c.Header, api.HeaderRequiredLevel)
	}
	switch {
	case seq != uint64(len(b.msgs))+1, seq == 1 && eob:
		return api.ErrAtomicPublishIncompleteBatch, api.BatchIncomplete
	case tooLarge(seq, eob):
		return api.ErrAtomicPublishTooLargeBatch.With("size", MaxMessages), api.BatchLarge
	}
	return nil, ""
}

// add adds a message, if there is room. All batches share it: the one that needs more is
// given up, and the others can go on.
func (a *Atomic) add(id string, b *atomicBatch, c *command.Publish) {
	msg := c.Batched()
	size := int64(len(msg))
	if a.total.bytes.Add(size) > maxBatchedBytes {
		a.total.bytes.Add(-size)
		a.refuse(b, api.ErrAtomicPublishTooManyInflight)
		a.abandoned(id, api.BatchLarge)
		return
	}
	b.msgs = append(b.msgs, msg)
	b.bytes += size
	b.stored += int((&storage.Message{Subject: c.Subject, Header: c.Header, Data: c.Data}).Size())
}

// refuse frees a batch's messages, and gives all its further ones the same answer.
func (a *Atomic) refuse(b *atomicBatch, no *api.Error) {
	a.total.bytes.Add(-b.bytes)
	b.msgs, b.bytes, b.refused = nil, 0, no
}

// closeLast marks the last message as such.
func (b *atomicBatch) closeLast() {
	last := &b.msgs[len(b.msgs)-1]
	c := command.Unbatched(*last)
	c.Header = wire.WithHeader(nil, c.Header, headerBatchCommit, "1")
	*last = c.Batched()
}

// tooLarge reports whether a batch is too large with the message of that number, which
// is none if it only closes the batch.
func tooLarge(seq uint64, eob bool) bool {
	return seq > MaxMessages+1 || seq == MaxMessages+1 && !eob
}

// drop forgets a batch. The caller holds the lock.
func (a *Atomic) drop(id string) {
	if b := a.byID[id]; b != nil {
		a.total.batches.Add(-1)
		a.total.bytes.Add(-b.bytes)
		delete(a.byID, id)
	}
}

// reap gives up batches that were not continued.
func (a *Atomic) reap() {
	a.mu.Lock()
	defer a.mu.Unlock()
	next := batchTimeout
	for id, b := range a.byID {
		if left := batchTimeout - time.Since(b.last); left > 0 {
			next = min(next, left)
			continue
		}
		if a.drop(id); b.refused == nil {
			a.abandoned(id, api.BatchTimeout)
		}
	}
	a.reaper.again(next, len(a.byID), a.reap)
}

// Close forgets all batches.
func (a *Atomic) Close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
	for id := range a.byID {
		a.drop(id)
	}
}
