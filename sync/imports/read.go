package imports

import (
	"bytes"
	"errors"
	"sync"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// batchMsgs bounds the number of messages in a batch. That also bounds how long the stream's lock
// is held to look up the first sequence of each message's subject.
const batchMsgs = 2048

// query says which messages to read from the hub's stream for the next batch.
type query struct {
	filter       storage.Filter
	after        uint64
	size         int                // target size in bytes; the message that reaches it is the last one in the batch
	most         int                // the size up to which a batch grows to include all of an atomic batch
	isImport     bool               // the batch is for an import, so it must also carry the data from which the edge infers removals
	removalsOnly bool               // see want.RemovalsOnly
	matches      *jetstream.Matches // counts the messages within an import's filter; may be nil
}

// prepareCount makes count quick, by warming the store's cache of matching subjects if count will
// need it. The caller does not hold the lock.
func (q *query) prepareCount(store storage.Store, lock sync.Locker) {
	known := false
	if q.matches != nil {
		lock.Lock()
		known = q.matches.KnownLocked()
		lock.Unlock()
	}
	if !known {
		store.NumPending(q.filter, 0)
	}
}

// count returns the number of messages within the filter. The caller holds the lock.
func (q *query) count(store storage.Store) uint64 {
	if q.matches != nil {
		return q.matches.CountLocked()
	}
	return store.NumPending(q.filter, 0)
}

// readChanges reads a batch from the hub's stream. It reads most messages without holding the
// stream's lock. It then takes the lock to read the messages that have arrived meanwhile, the first
// sequence of each message's subject, and the message count, because these must all describe the
// same moment.
func readChanges(store storage.Store, lock sync.Locker, q *query) (*changes, error) {
	if q.removalsOnly {
		return readRemovals(store, lock, q), nil
	}
	c := &changes{through: q.after}
	size, cut := 0, false
	full := func() bool { return size >= q.size || len(c.msgs) >= batchMsgs }
	read := func() error {
		if cut {
			return nil
		}
		last := store.State().Last
		err := each(store, q.filter, c.through+1, func(m *storage.Message) bool {
			if full() && (size >= q.most || !c.continuesAtomic(m)) {
				last = 0
				cut = c.cutAtomic(m)
				return false
			}
			c.msgs = append(c.msgs, command.CopyMsg{
				Seq:     m.Seq,
				Floor:   m.Seq,
				Time:    m.Time,
				Subject: m.Subject,
				Header:  m.Header,
				Data:    m.Data,
			})
			c.through = m.Seq
			size += int(m.Size())
			return true
		})
		c.through = max(c.through, last)
		return err
	}
	if err := read(); err != nil {
		return nil, err
	}
	if q.isImport && !full() {
		q.prepareCount(store, lock)
	}
	err := func() error {
		lock.Lock()
		defer lock.Unlock()
		if err := read(); err != nil {
			return err
		}
		st := store.State()
		c.version = command.Version(&st)
		c.current = c.through >= st.Last
		c.first = st.First
		if !q.isImport {
			if len(q.filter.Patterns) > 0 && st.First > q.after {
				c.count = st.First - q.after - 1
			}
			return nil
		}
		for i := range c.msgs {
			if s, ok := store.Subject(c.msgs[i].Subject); ok {
				c.msgs[i].Floor = min(s.First, c.msgs[i].Seq)
			}
		}
		c.bytes = st.Bytes
		if c.current {
			c.count = q.count(store)
		}
		return nil
	}()
	if !c.current {
		c.pending = store.NumPending(q.filter, c.through+1)
	}
	return c, err
}

// continuesAtomic reports whether m belongs to the same atomic batch as the last message of c.
func (c *changes) continuesAtomic(m *storage.Message) bool {
	id, atomic := wire.HeaderValue(m.Header, "Nats-Batch-Id")
	before, _ := wire.HeaderValue(c.msgs[len(c.msgs)-1].Header, "Nats-Batch-Id")
	return atomic && bytes.Equal(id, before)
}

// cutAtomic leaves the atomic batch that m continues to the next batch, unless c has nothing else. It
// reports whether it has.
func (c *changes) cutAtomic(m *storage.Message) bool {
	rest := changes{msgs: c.msgs}
	for len(rest.msgs) > 0 && rest.continuesAtomic(m) {
		rest.msgs = rest.msgs[:len(rest.msgs)-1]
	}
	n := len(rest.msgs)
	if n == 0 || n == len(c.msgs) {
		return false
	}
	c.msgs, c.through = rest.msgs, c.msgs[n].Seq-1
	return true
}

// readRemovals returns a batch that describes the hub's stream up to the edge's position.
func readRemovals(store storage.Store, lock sync.Locker, q *query) *changes {
	q.prepareCount(store, lock)
	lock.Lock()
	defer lock.Unlock()
	st := store.State()
	c := &changes{version: command.Version(&st), through: q.after, current: true, first: st.First, bytes: st.Bytes}
	c.pending = store.NumPending(q.filter, q.after+1)
	c.count = q.count(store) - c.pending
	return c
}

// each calls fn for the messages from seq on that f selects, until fn returns false.
func each(store storage.Store, f storage.Filter, seq uint64, fn func(*storage.Message) bool) error {
	if len(f.Patterns) == 0 {
		return store.Range(seq, func(m storage.Message) bool { return fn(&m) })
	}
	for {
		m, err := store.LoadNext(f, seq)
		if errors.Is(err, storage.ErrEOF) {
			return nil
		}
		if err != nil || !fn(&m) {
			return err
		}
		seq = m.Seq + 1
	}
}

func countIn(store storage.Store, f storage.Filter, span storage.Span) uint64 {
	return store.NumIn(f, []storage.Span{span})
}

// answer turns the edge's message counts for some sequence ranges into the hub's response. It
// replaces each count with the hub's. Where the counts differ and the hub has at most most
// messages, it also lists their sequences.
//
// It needs no lock, because these ranges can only lose messages. At worst the edge keeps a
// just-removed message until it next compares counts.
func answer(store storage.Store, f storage.Filter, list []rangeCount, most uint64) error {
	for i := range list {
		t := &list[i]
		count := countIn(store, f, t.Span)
		*t = rangeCount{Span: t.Span, count: count, listed: count != t.count && count <= most}
		if !t.listed || count == 0 {
			continue
		}
		err := each(store, f, t.First, func(m *storage.Message) bool {
			if m.Seq <= t.Last {
				t.seqs = append(t.seqs, m.Seq)
			}
			return m.Seq < t.Last && uint64(len(t.seqs)) < count
		})
		if err != nil {
			return err
		}
		t.count = uint64(len(t.seqs))
	}
	return nil
}
