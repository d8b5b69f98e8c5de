package checkpointer

import (
	"math"

	"petiole/internal/jetstream/space"
)

// Due adds the size of records that have been applied, or are about to be, to a counter. It reports
// whether enough bytes have accumulated that the budget should be checked now.
func (c *Checkpointer) Due(bytes int64) bool {
	if c.since.Add(bytes) < c.o.Budget.CheckEvery() {
		return false
	}
	c.since.Store(0)
	return true
}

// Applied counts the bytes of applied records, and checks the budget when that is due. largest is
// the size of the largest of those records.
func (c *Checkpointer) Applied(bytes int64, largest int) {
	if c.Due(bytes) {
		c.Expect(largest)
		c.regulate()
		c.Wake()
		c.o.Grown()
	}
}

// Expect sets the expected size of a record, in bytes. Publishers are blocked that much
// earlier, so that one more record still fits in the memtables' budget.
func (c *Checkpointer) Expect(bytes int) { c.record.Store(int64(bytes)) }

// CheckSpace looks at the disk, and stops publishing if it is nearly full. It returns the bytes that
// are available.
func (c *Checkpointer) CheckSpace() int64 {
	free, err := c.o.Space.Available()
	if err != nil {
		free = math.MaxInt64
	}
	c.o.Space.Short.Store(free < space.Margin)
	if !c.o.Space.Full.Load() {
		if why := c.o.Space.Tight(); why != nil {
			c.o.Space.Low(why)
		}
	}
	return free
}

// regulate blocks or unblocks publishers according to the sizes of the log and the memtables, so
// that publishers cannot outrun the checkpoints. Only the checkpointer unblocks them, so any other
// caller must wake it.
func (c *Checkpointer) regulate() {
	limit, burst := c.o.Budget.limits(c.CheckSpace())
	c.limit.Store(limit)
	c.logGate.set(c.o.Log.Size() > c.o.Budget.Log)
	c.tableGate.set(c.tables.Load() > besideRecord(limit, burst, c.record.Load()))
}

// Pass must be called before a message is added to a stream whose memtable is t. It waits while the
// log exceeds its budget. It also waits while all memtables together are at their hard limit (see
// Burst), unless t is small.
func (c *Checkpointer) Pass(t *Table) {
	c.await(&c.logGate)
	if c.Crowded(t) {
		c.await(&c.tableGate)
	}
}

// Crowded reports whether a stream has to wait for checkpoints before its memtable may grow.
func (c *Checkpointer) Crowded(t *Table) bool { return c.tableGate.shut.Load() && c.overShare(t) }

// overShare reports whether a stream's publishers must wait while all memtables together are over
// their limit. For a small memtable the answer depends on its recent growth and not on its size.
// Small memtables are not checkpointed, so even a slow stream would eventually exceed any size
// limit.
func (c *Checkpointer) overShare(t *Table) bool {
	limit := c.limit.Load()
	return t.Bytes() > limit || t.growth(c.tableGate.shuttings.Load()) > fairShare(limit, c.o.Count())
}

// await waits until a gate opens, or the engine closes or fails.
func (c *Checkpointer) await(g *gate) {
	open := g.opens()
	if open == nil {
		return
	}
	c.o.Kick() // start committing this publisher's earlier proposals, so that they are not delayed while it waits
	select {
	case <-open:
	case <-c.o.Broken:
	case <-c.o.Done:
	}
}

// Replaying adds up the bytes of records that are about to be replayed. If the memtables have
// reached the size at which publishers would wait, it returns the streams to checkpoint first. So
// recovery needs no more memory than publishing does, however long the log is.
func (c *Checkpointer) Replaying(bytes int64) []Stream {
	if !c.Due(bytes) || c.tables.Load() <= Burst*c.o.Budget.Tables {
		return nil
	}
	var list []Stream
	for _, l := range c.largest() {
		list = append(list, l.stream)
	}
	return list
}

// TableBytes returns the total size of all memtables.
func (c *Checkpointer) TableBytes() int64 { return c.tables.Load() }

// Pause blocks publishers as if the log exceeded its budget, until Resume. It is for tests.
func (c *Checkpointer) Pause() { c.logGate.set(true) }

// Resume ends Pause.
func (c *Checkpointer) Resume() { c.logGate.set(false) }
