package checkpointer

import "sync/atomic"

// Table tracks the size of one stream's memtable as a part of the total. The zero Table counts
// nothing, which suits a memory stream. Call Set and Drop under the stream's lock.
type Table struct {
	total *atomic.Int64 // nil if the memtable is not counted
	bytes atomic.Int64
	// base is the memtable's size when a publisher first found the memtables over their limit.
	// shutting identifies that occasion: it is the value of gate.shuttings at the time.
	base, shutting atomic.Int64
}

// Count includes a stream's memtable in the total from now on.
func (c *Checkpointer) Count(t *Table) { t.total = &c.tables }

// Bytes returns the memtable's size.
func (t *Table) Bytes() int64 { return t.bytes.Load() }

// growth returns how much the memtable has grown since the memtables went over their limit.
// shutting identifies that occasion; see gate.shuttings.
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

// Drop permanently removes the memtable of a closed stream from the total.
func (t *Table) Drop() {
	t.Set(0)
	t.total = nil
}
