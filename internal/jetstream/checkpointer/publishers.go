package checkpointer

import (
	"math"

	"petiole/internal/jetstream/space"
)

// Due is told how many octets of records have been applied, or are about to be. It reports
// whether it is time to look at the budget.
func (c *Checkpointer) Due(octets int64) bool {
	if c.since.Add(octets) < c.o.Budget.CheckEvery() {
		return false
	}
	c.since.Store(0)
	return true
}

// Applied counts applied records, the largest of that size, and checks the budget when that is due.
func (c *Checkpointer) Applied(octets int64, largest int) {
	if c.Due(octets) {
		c.Expect(largest)
		c.Regulate()
		c.Wake()
	}
}

// Expect sets the size of the records that Regulate leaves room for.
func (c *Checkpointer) Expect(octets int) { c.record.Store(int64(octets)) }

// Regulate shuts and opens the gates, so that publishers cannot outrun the checkpoints.
func (c *Checkpointer) Regulate() {
	free, err := c.o.Space.Free()
	if err != nil {
		free = math.MaxInt64
	}
	limit, burst := c.o.Budget.limits(free)
	c.o.Space.Short.Store(free < space.Margin)
	if !c.o.Space.Full.Load() {
		if why := c.o.Space.Tight(); why != nil {
			c.o.Space.Low(why)
		}
	}
	c.limit.Store(limit)
	c.logGate.set(c.o.Log.Size() > c.o.Budget.Log)
	c.tableGate.set(c.tables.Load() > besideRecord(limit, burst, c.record.Load()))
}

// Pass is called before something is added to a stream. It waits while the log exceeds its
// budget, and while all tables do by far, unless it is not this one that is large.
func (c *Checkpointer) Pass(t *Table) {
	c.await(&c.logGate)
	if c.Crowded(t) {
		c.await(&c.tableGate)
	}
}

// Crowded reports whether a stream has to wait for checkpoints before its table grows.
func (c *Checkpointer) Crowded(t *Table) bool { return c.tableGate.shut.Load() && c.overShare(t) }

// overShare reports whether a stream's publishers wait at the shut table gate. A small table is
// judged by its growth: checkpoints pass it over, so even a slow stream fills it in time.
func (c *Checkpointer) overShare(t *Table) bool {
	limit := c.limit.Load()
	return t.Octets() > limit || t.growth(c.tableGate.shuttings.Load()) > fairShare(limit, c.o.Count())
}

// await waits until a gate is open, or the engine does not serve any more.
func (c *Checkpointer) await(g *gate) {
	open := g.opens()
	if open == nil {
		return
	}
	c.o.Kick() // what this publisher has handed in before may be waited for
	select {
	case <-open:
	case <-c.o.Broken:
	case <-c.o.Done:
	}
}

// Replaying is told how many octets are about to be replayed. It returns the streams to
// checkpoint before that, if tables have grown as large as they may while publishing. So a
// start takes no more memory, however long the log is.
func (c *Checkpointer) Replaying(octets int64) []Stream {
	if !c.Due(octets) || c.tables.Load() <= Burst*c.o.Budget.Tables {
		return nil
	}
	var list []Stream
	for _, l := range c.largest() {
		list = append(list, l.stream)
	}
	return list
}

// TableBytes returns how many octets the tables of all streams take.
func (c *Checkpointer) TableBytes() int64 { return c.tables.Load() }

// Pause has publishers wait as if the log exceeded its budget, until Resume. It is for tests.
func (c *Checkpointer) Pause() { c.logGate.set(true) }

// Resume ends that.
func (c *Checkpointer) Resume() { c.logGate.set(false) }
