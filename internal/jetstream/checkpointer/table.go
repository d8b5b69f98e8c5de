package checkpointer

import "sync/atomic"

// Table tracks the size of one stream's memtable, and adds it to the total of all streams. The zero
// Table adds nothing to the total, which suits a memory stream. Call Set and Drop under the
// stream's lock.
type Table struct {
	total *atomic.Int64 // the total size of all memtables; nil if this one is not included in it
	bytes atomic.Int64
	// base is this memtable's size at the moment when one of its publishers first found that all
	// memtables together were over their limit. shutting is the value of gate.shuttings at that
	// moment, and shows whether base belongs to the current overload or an earlier one.
	base, shutting atomic.Int64
	bulk           atomic.Bool
}

// Count includes a stream's memtable in the total from now on.
func (c *Checkpointer) Count(t *Table) { t.total = &c.tables }

// Bytes returns the memtable's size.
func (t *Table) Bytes() int64 { return t.bytes.Load() }

// growth returns how much this memtable has grown since all memtables together last went over their
// limit. shutting is the current value of gate.shuttings, which identifies that overload.
func (t *Table) growth(shutting int64) int64 {
	if t.shutting.Load() != shutting {
		t.base.Store(t.Bytes())
		t.shutting.Store(shutting)
	}
	return t.Bytes() - t.base.Load()
}

// Set updates the memtable's size.
func (t *Table) Set(bytes int64) {
	if t.total != nil {
		t.total.Add(bytes - t.bytes.Swap(bytes))
	}
}

// SetBulk says whether the stream takes a backlog for which no client waits. It then gets fewer and larger
// checkpoints, because each one rewrites a page for every active subject. SetBulk needs no lock.
func (t *Table) SetBulk(on bool) { t.bulk.Store(on) }

// Drop permanently removes the memtable of a closed stream from the total.
func (t *Table) Drop() {
	t.Set(0)
	t.total = nil
}
