// Package checkpointer decides when to checkpoint each stream and when to trim the log. It makes
// publishers wait when checkpoints do not keep up. A "table" here is a stream's memtable: its
// changes in memory since the last checkpoint.
//
//	applied ──► Due ──► Regulate: gates shut or open ◄── Pass: publishers
//	             │            ▲
//	             └──► Run: which streams? ──► Checkpoint ──► Trim
//
// The decisions are in budget.go, which uses neither locks nor files.
package checkpointer

import (
	"cmp"
	"errors"
	"iter"
	"math"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"petiole/internal/jetstream/space"
	"petiole/storage"
)

// Stream is the checkpointer's view of a stream.
type Stream interface {
	// Table returns the size counter of the stream's memtable.
	Table() *Table
	// Holds returns the first log record that the stream needs, or 0 if it needs none.
	Holds() storage.LSN
	// Unsaved reports whether the stream has changes that no checkpoint has written. A replicated
	// stream may have some although it needs no record of the local log.
	Unsaved() bool
	// Busy reports whether a long repair of the stream's file is running. The stream cannot be
	// checkpointed meanwhile. Yield cancels such a repair.
	Busy() bool
	Yield()
	// Fits returns an error if the stream's checkpoint would not fit on the disk. Attempting it
	// anyway would use up the space that another checkpoint, such as that of a purge, needs in
	// order to free more.
	Fits() error
	// Checkpoint writes what has been applied to the stream's file.
	Checkpoint() error
}

// Log is the log that all streams share.
type Log interface {
	Size() int64         // in bytes
	Oldest() storage.LSN // returns the LSN of the oldest record in the log
	Trim() error         // recycles the records that are no longer needed
}

// Options configure a Checkpointer. All are required. The functions must not block, except for
// Settle.
type Options struct {
	Budget  Budget
	Streams iter.Seq[Stream]
	Count   func() int // returns the number of streams
	Log     Log
	Space   *space.Space
	// Settle handles the error of a stream's checkpoint, which is nil after a success. It returns
	// only errors that are fatal for the store.
	Settle          func(Stream, error) error
	Kick            func()          // starts a commit of the pending proposals
	WakeHousekeeper func()          // wakes the goroutine that saves the catalog; must not block
	Grown           func()          // is called about once for each megabyte of records
	Done            <-chan struct{} // closed when the engine shuts down
	Broken          <-chan struct{} // closed when the storage has failed
}

// Checkpointer keeps the memtables and the log within a budget.
type Checkpointer struct {
	o     Options
	now   chan struct{}
	since atomic.Int64 // bytes applied since the last budget check; see Due

	tables atomic.Int64 // total size of all memtables in bytes
	limit  atomic.Int64 // the memtables' total size at which checkpoints currently start; it depends on free disk space
	record atomic.Int64 // size in bytes of a recent large record; publishers wait that much earlier, so that one more fits; see Expect
	// Publishers wait at these gates for the log and the memtables to shrink.
	logGate, tableGate gate
}

// New returns a Checkpointer. Call Run to start it.
func New(o Options) *Checkpointer {
	c := &Checkpointer{o: o, now: make(chan struct{}, 1)}
	c.limit.Store(o.Budget.Tables)
	return c
}

// Wake makes Run check the budget. It never blocks.
func (c *Checkpointer) Wake() {
	select {
	case c.now <- struct{}{}:
	default:
	}
}

// Run checkpoints streams and trims the log whenever Wake is called, until the engine closes or the
// storage fails. In the latter case it returns the error.
func (c *Checkpointer) Run() error {
	for {
		select {
		case <-c.o.Done:
			return nil
		case <-c.now:
		}
		if err := c.keepBudget(); err != nil {
			return err
		}
	}
}

// atOnce returns the number of concurrent checkpoints. Even on one core, one encodes while another waits for the
// disk. Each holds a transaction in memory.
func atOnce() int { return min(max(runtime.GOMAXPROCS(0)/2, 2), 8) }

// keepBudget checkpoints the streams with the largest memtables while the total is too large. While
// the log is too long, it also checkpoints the streams that need the oldest records, even if they
// are idle.
func (c *Checkpointer) keepBudget() error {
	kept, size := false, c.o.Log.Size()
	defer func() {
		c.cancelLongRepairs(size)
		if !kept { // Checkpoints cannot help now, so do not block publishers. The next commit or disk space retry tries again.
			c.logGate.set(false)
			c.tableGate.set(false)
		}
	}()
	if c.o.Space.Full.Load() || c.o.Space.LogFull.Load() {
		if err := c.whileFull(); err != nil || c.o.Space.Full.Load() {
			return err
		}
	}
	for {
		c.regulate()
		list := c.largest()
		size = c.o.Log.Size()
		long := c.o.Budget.long(size)
		if long {
			list = union(c.holders(atOnce()), list)
		}
		if len(list) == 0 {
			var err error
			if long {
				err = c.o.Log.Trim()
			}
			c.regulate()
			kept = !c.logGate.shut.Load() // check the gate and not size: another goroutine may have trimmed the log since size was read
			return err
		}
		gained, err := c.shorten(list, size)
		if err != nil || c.o.Space.Full.Load() || c.ends() { // if the disk is full, package space soon triggers another attempt
			return err
		}
		if !gained {
			return nil // the next commit tries again
		}
	}
}

// shorten checkpoints the listed streams and trims the log. size is the log's size before the call.
// It reports whether that made progress.
func (c *Checkpointer) shorten(list []load, size int64) (gained bool, err error) {
	for i := range list {
		list[i].holds = list[i].stream.Holds()
	}
	before := c.o.Log.Oldest()
	if err := c.checkpoint(list); err != nil {
		return false, err
	}
	if err := c.o.Log.Trim(); err != nil {
		return false, err
	}
	if c.o.Log.Oldest() != before {
		return true, nil
	}
	c.cancelLongRepairs(size) // cancel them here too: while other streams stay busy, keepBudget may not return for a long time
	return slices.ContainsFunc(list, func(l load) bool {
		h := l.stream.Holds()
		return h == 0 || h > l.holds
	}), nil
}

// checkpoint checkpoints the listed streams, atOnce at a time.
func (c *Checkpointer) checkpoint(list []load) error {
	var wg sync.WaitGroup
	errs := make([]error, len(list))
	slots := make(chan struct{}, atOnce())
	for i, l := range list {
		slots <- struct{}{}
		wg.Go(func() {
			errs[i] = c.Checkpoint(l.stream)
			c.regulate()
			<-slots
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Checkpoint checkpoints a stream. If the disk is full, it deletes the ballast (a file that
// reserves disk space) and tries again. It returns only errors that are fatal for the store.
func (c *Checkpointer) Checkpoint(s Stream) error {
	err := attempt(s)
	if space.IsFull(err) {
		c.o.Space.Lacks(err)
		err = attempt(s)
	}
	return c.o.Settle(s, err)
}

func attempt(s Stream) error {
	if err := s.Fits(); err != nil {
		return err
	}
	return s.Checkpoint()
}

// largest returns the streams with the largest memtables, if all memtables together are too large.
// It leaves streams that cannot be checkpointed out of that total. Otherwise their size would make
// the other streams be checkpointed over and over.
func (c *Checkpointer) largest() []load {
	limit := c.limit.Load()
	if c.tables.Load() <= limit {
		return nil
	}
	var all []load
	urgent := c.tables.Load() > bulkFactor*limit || c.tableGate.shut.Load()
	for s := range c.o.Streams {
		if n := s.Table().Bytes(); n > 0 && !s.Busy() && (urgent || !s.Table().bulk.Load()) {
			all = append(all, load{stream: s, table: n})
		}
	}
	return largest(all, limit)
}

// holders returns up to n streams that need the oldest records of the log and can be checkpointed.
func (c *Checkpointer) holders(n int) []load {
	var all []load
	for s := range c.o.Streams {
		if h := s.Holds(); h != 0 && !s.Busy() {
			all = append(all, load{s, s.Table().Bytes(), h})
		}
	}
	return oldest(all, n)
}

// cancelLongRepairs cancels slow file repairs, which block their streams' checkpoints. It does so
// only if the log or the memtables are still too large after the other streams were checkpointed.
// size is the log's size before those checkpoints. Growth since then is ignored, because further
// checkpoints may still undo it.
func (c *Checkpointer) cancelLongRepairs(size int64) {
	if !c.o.Budget.overloaded(min(size, c.o.Log.Size()), c.tables.Load(), c.limit.Load()) && !c.tableGate.shut.Load() {
		return
	}
	for s := range c.o.Streams {
		s.Yield()
	}
}

func (c *Checkpointer) ends() bool {
	select {
	case <-c.o.Done:
		return true
	default:
		return false
	}
}

// whileFull tries to checkpoint every stream while the disk is full. The checkpoint of a purged
// stream may free the space that another stream needs.
func (c *Checkpointer) whileFull() error {
	list := c.holders(math.MaxInt)
	for s := range c.o.Streams {
		if s.Holds() == 0 && s.Unsaved() {
			list = append(list, load{stream: s, table: s.Table().Bytes()})
		}
	}
	slices.SortStableFunc(list, func(a, b load) int { return cmp.Compare(a.table, b.table) })
	var failed error
	for i, l := range list {
		if failed == nil && c.fits(list[i:]) {
			c.o.Space.Found() // the remaining checkpoints fit on the disk, so let publishers continue now
		}
		err := attempt(l.stream)
		if space.IsFull(err) {
			failed = err
			continue
		}
		if err := c.o.Settle(l.stream, err); err != nil {
			return err
		}
	}
	if err := c.o.Log.Trim(); err != nil && !space.IsFull(err) {
		return err
	}
	if failed != nil {
		c.o.Space.Lacks(failed)
		return nil
	}
	if c.o.Space.LogFull.Load() { // keep retrying until a purge or deletion has freed space
		c.o.Space.Try()
	}
	if why := c.o.Space.Tight(); why != nil {
		c.o.Space.Low(why)
	} else {
		c.o.Space.Found()
	}
	c.o.WakeHousekeeper() // the housekeeper retries saving the catalog
	return nil
}

// fits reports whether the disk has space for the checkpoints of all listed streams.
func (c *Checkpointer) fits(list []load) bool {
	free, err := c.o.Space.Free()
	return err == nil && free >= need(list) && c.o.Space.Tight() == nil
}
