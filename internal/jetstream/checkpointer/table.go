package checkpointer

import "sync/atomic"

// Table is how much one stream has not checkpointed, as a share of what all have not. The
// zero Table counts nothing: it is that of a stream in memory. Set and Drop are called under
// the stream's lock.
type Table struct {
	total  *atomic.Int64 // nil if it does not count
	octets atomic.Int64
	// base is the size when a publisher first met the table gate shut for the shutting-th time.
	base, shutting atomic.Int64
}

// Count has the table of a stream count from now on.
func (c *Checkpointer) Count(t *Table) { t.total = &c.tables }

// Octets returns its size.
func (t *Table) Octets() int64 { return t.octets.Load() }

// growth returns how much the table has grown during a shutting of the table gate.
func (t *Table) growth(shutting int64) int64 {
	if t.shutting.Load() != shutting {
		t.base.Store(t.Octets())
		t.shutting.Store(shutting)
	}
	return t.Octets() - t.base.Load()
}

// Set takes over its size.
func (t *Table) Set(octets int64) {
	if t.total != nil {
		t.total.Add(octets - t.octets.Swap(octets))
	}
}

// Drop takes the table of a stream that is gone out of the total, for good.
func (t *Table) Drop() {
	t.Set(0)
	t.total = nil
}
