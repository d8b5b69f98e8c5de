// Package batch implements batch publishing (ADR-50). An atomic batch stores all of its messages or
// none. A fast batch stores messages as they arrive and acknowledges them only periodically. The
// package decides what to store and how to respond. It does not access streams or the log.
package batch

import (
	"encoding/json"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// Headers and limits of atomic batch publishing (ADR-50).
const (
	headerBatchSeq    = "Nats-Batch-Sequence"
	headerBatchCommit = "Nats-Batch-Commit"

	MaxID           = 64               // bytes in a batch ID
	MaxMessages     = 1000             // messages per batch
	maxBatches      = 50               // open batches per stream
	maxBatchesTotal = 1000             // open batches across all streams
	maxBatchedBytes = 64 << 20         // total size of all open batches
	batchTimeout    = 10 * time.Second // idle time after which a batch is abandoned
)

// AppendAck appends the acknowledgement of a stored batch to dst.
func AppendAck(dst []byte, stream, id string, seq, msgs uint64, duplicate bool) []byte {
	dst = api.AppendPubAck(dst, stream, seq, duplicate)
	dst = append(dst[:len(dst)-1], `,"batch":`...)
	quoted, _ := json.Marshal(id) // marshaling a string cannot fail
	dst = append(dst, quoted...)
	dst = append(dst, `,"count":`...)
	dst = strconv.AppendUint(dst, msgs, 10)
	return append(dst, '}')
}

// atomicBatch is a batch that is not committed yet. It lives only in memory, because clients know
// that nothing is stored before the commit.
type atomicBatch struct {
	msgs   [][]byte // encoded as in command.Batch
	bytes  int64
	stored int // size that the messages would have in the stream
	last   time.Time
	// refused is the error that ended the batch. It is kept until the commit message arrives,
	// because that may be the only message with a reply subject to which the error can be sent.
	refused *api.Error
}

// Totals counts the open atomic batches of all streams and their bytes.
type Totals struct{ batches, bytes atomic.Int64 }

// Atomic holds the open atomic batches of one stream.
type Atomic struct {
	total     *Totals
	room      func(bytes int) *api.Error
	abandoned func(id, reason string) // called for each abandoned batch

	mu     sync.Mutex
	byID   map[string]*atomicBatch
	reaper reaper
	closed bool
}

// NewAtomic returns an empty set of atomic batches for a stream. room returns an error if a batch
// of the given size exceeds a limit. abandoned is called for each abandoned batch. Neither callback
// may block.
func NewAtomic(total *Totals, room func(bytes int) *api.Error, abandoned func(id, reason string)) *Atomic {
	return &Atomic{total: total, room: room, abandoned: abandoned}
}

// Take adds a message to its batch. If the message commits the batch, Take returns all messages of
// the batch.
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
	if b != nil && b.refused != nil && seq == 1 { // the client restarts the batch
		a.drop(id)
		b = nil
	}
	commit, committing := wire.HeaderValue(c.Header, headerBatchCommit)
	eob := string(commit) == "eob"
	if b == nil {
		b, no = a.open(id, seq, eob)
		if no != nil {
			return nil, no
		}
	}
	b.last = time.Now()
	if b.refused == nil {
		if no, reason := b.check(c, seq, eob, committing && !eob && string(commit) != "1"); no != nil {
			a.drop(id)
			if reason != "" {
				a.abandoned(id, reason)
			}
			return nil, no
		}
		if eob { // an end-of-batch marker is not stored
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

// check validates the next message of a batch. reason is the reason for the abandonment advisory,
// or "" if no advisory is due.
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

// add adds a message to a batch. All batches share one memory budget. The batch that exceeds it is
// abandoned, and the others continue.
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

// refuse frees a batch's messages and saves the error no, which all further messages of the batch
// then get.
func (a *Atomic) refuse(b *atomicBatch, no *api.Error) {
	a.total.bytes.Add(-b.bytes)
	b.msgs, b.bytes, b.refused = nil, 0, no
}

// closeLast adds the commit header to the last message that the batch holds.
func (b *atomicBatch) closeLast() {
	last := &b.msgs[len(b.msgs)-1]
	c := command.Unbatched(*last)
	c.Header = wire.WithHeader(nil, c.Header, headerBatchCommit, "1")
	*last = c.Batched()
}

// tooLarge reports whether message number seq makes a batch too large. An end-of-batch marker does
// not count as a message.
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

// reap abandons batches that have timed out.
func (a *Atomic) reap() {
	a.mu.Lock()
	defer a.mu.Unlock()
	next := batchTimeout
	for id, b := range a.byID {
		if left := batchTimeout - time.Since(b.last); left > 0 {
			next = min(next, left)
			continue
		}
		a.drop(id)
		if b.refused == nil {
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
