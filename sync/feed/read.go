package feed

import (
	"errors"
	"sync"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// batchMsgs bounds the messages of a batch, and so the time for which its floors hold the lock.
const batchMsgs = 2048

// query selects a batch.
type query struct {
	filter   storage.Filter
	after    uint64
	size     int  // the batch ends with the message that reaches this many bytes
	isImport bool // the batch needs floors, first and count
}

// readChanges reads a batch. It reads most messages without the lock. Under the lock it reads those
// that have arrived meanwhile, and the floors and the count, which must be of one moment.
func readChanges(store storage.Store, lock sync.Locker, q *query) (*changes, error) {
	c := &changes{through: q.after}
	size := 0
	full := func() bool { return size >= q.size || len(c.msgs) == batchMsgs }
	read := func() error {
		last := store.State().Last
		err := each(store, q.filter, c.through+1, func(m *storage.Message) bool {
			if full() {
				last = 0
				return false
			}
			c.msgs = append(c.msgs, command.CopyMsg{Seq: m.Seq, Floor: m.Seq, Time: m.Time, Subject: m.Subject, Header: m.Header, Data: m.Data})
			c.through, size = m.Seq, size+int(m.Size())
			return true
		})
		c.through = max(c.through, last)
		return err
	}
	if err := read(); err != nil {
		return nil, err
	}
	if q.isImport && !full() {
		store.NumPending(q.filter, 0) // fills the store's cache of matching subjects
	}
	err := func() error {
		lock.Lock()
		defer lock.Unlock()
		if err := read(); err != nil {
			return err
		}
		st := store.State()
		if c.version, c.current = command.Version(&st), c.through >= st.Last; !q.isImport {
			return nil
		}
		for i := range c.msgs {
			if s, ok := store.Subject(c.msgs[i].Subject); ok {
				c.msgs[i].Floor = min(s.First, c.msgs[i].Seq)
			}
		}
		if c.first, c.bytes = st.First, st.Bytes; c.current {
			c.count = store.NumPending(q.filter, 0)
		}
		return nil
	}()
	if !c.current {
		c.pending = store.NumPending(q.filter, c.through+1)
	}
	return c, err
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

// answer replaces the edge's counts with the hub's, and lists the small ranges that differ. It needs
// no lock: these ranges only lose messages, so a list at worst keeps one until the next search.
func answer(store storage.Store, f storage.Filter, list []tally, most uint64) error {
	for i := range list {
		t := &list[i]
		count := countIn(store, f, t.Span)
		*t = tally{Span: t.Span, count: count, listed: count != t.count && count <= most}
		if !t.listed || count == 0 {
			continue
		}
		if err := each(store, f, t.First, func(m *storage.Message) bool {
			if m.Seq <= t.Last {
				t.seqs = append(t.seqs, m.Seq)
			}
			return m.Seq < t.Last && uint64(len(t.seqs)) < count
		}); err != nil {
			return err
		}
		t.count = uint64(len(t.seqs))
	}
	return nil
}
