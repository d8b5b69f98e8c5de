// Package checkpointer decides when which stream is checkpointed and when the log is
// trimmed, and has publishers wait where that does not keep up.
//
//	applied ──► Due ──► Regulate: gates shut or open ◄── Pass: publishers
//	             │            ▲
//	             └──► Run: which streams? ──► Checkpoint ──► Trim
//
// What is decided is in budget.go, which knows neither locks nor files.
package checkpointer

import (
	"cmp"
	"errors"
	"iter"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"petiole/internal/jetstream/space"
	"petiole/storage"
)

// Stream is what is known here of a stream.
type Stream interface {
	// Table returns what it has not checkpointed.
	Table() *Table
	// Holds returns the first record that the log has to keep for it; 0 if it needs none.
	Holds() storage.LSN
	// Unsaved reports whether it has changes to write. A replicated stream has them without a hold.
	Unsaved() bool
	// Busy reports whether its file is being repaired for so long that nobody can wait for
	// that. It cannot be checkpointed meanwhile. Yield ends such a repair.
	Busy() bool
	Yield()
	// Fits returns an error if a checkpoint is not going to find room. It would take what
	// is left, in vain, from one that makes room.
	Fits() error
	// Checkpoint writes what has been applied to the stream's file.
	Checkpoint() error
}

// Log is the log that all streams share.
type Log interface {
	Size() int64         // octets
	Oldest() storage.LSN // the first record that it has
	Trim() error         // gives up what nobody needs
}

// Options configure a Checkpointer. All are required. Functions must not block, but for
// Settle.
type Options struct {
	Budget  Budget
	Streams iter.Seq[Stream]
	Count   func() int // of streams
	Log     Log
	Space   *space.Space
	// Settle deals with the error of a stream's checkpoint, nil included. It returns one
	// that concerns all of the store.
	Settle          func(Stream, error) error
	Kick            func()          // has the log commit what publishers have handed in
	WakeHousekeeper func()          // has the housekeeper look
	Done            <-chan struct{} // closed when the engine ends
	Broken          <-chan struct{} // closed when the storage has failed
}

// Checkpointer keeps tables and log within a budget.
type Checkpointer struct {
	o     Options
	now   chan struct{}
	since atomic.Int64 // octets since it was looked at the budget, see Due

	tables atomic.Int64 // octets of all
	limit  atomic.Int64 // of tables, with the room there is
	record atomic.Int64 // octets, see Expect
	// Where publishers wait: for the log to be shortened, and for tables.
	logGate, tableGate gate
}

// New returns a Checkpointer that does nothing until it runs.
func New(o Options) *Checkpointer {
	c := &Checkpointer{o: o, now: make(chan struct{}, 1)}
	c.limit.Store(o.Budget.Tables)
	return c
}

// Wake has it look at the budget.
func (c *Checkpointer) Wake() {
	select {
	case c.now <- struct{}{}:
	default:
	}
}

// Run checkpoints and trims whenever it is woken, until the engine ends or the storage
// fails. It returns that failure.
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

// atOnce is how many checkpoints run at a time: while one waits for the disk another
// encodes.
const atOnce = 2

// keepBudget checkpoints the streams with the largest tables while all tables together are
// too large, and those that hold back the oldest records while the log is too long,
// whether they are busy or idle.
func (c *Checkpointer) keepBudget() error {
	kept, size := false, c.o.Log.Size()
	defer func() {
		c.cancelLongRepairs(size)
		if !kept { // Nothing helps for now. The next commit, or space, sees to it.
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
		c.Regulate()
		list := c.largest()
		size = c.o.Log.Size()
		long := c.o.Budget.long(size)
		if long {
			list = union(c.holders(atOnce), list)
		}
		if len(list) == 0 {
			var err error
			if long {
				err = c.o.Log.Trim()
			}
			c.Regulate()
			kept = !c.logGate.shut.Load() // not the size: another trim may have changed it since
			return err
		}
		gained, err := c.shorten(list, size)
		if err != nil || c.o.Space.Full.Load() || c.ends() { // a full disk is tried again soon
			return err
		}
		if !gained {
			return nil // the next commit tries again
		}
	}
}

// shorten checkpoints streams and trims the log of that size. It reports whether anything was gained.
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
	c.cancelLongRepairs(size) // with others in use all the time this may go on for long
	return slices.ContainsFunc(list, func(l load) bool {
		h := l.stream.Holds()
		return h == 0 || h > l.holds
	}), nil
}

// checkpoint checkpoints streams, some at a time.
func (c *Checkpointer) checkpoint(list []load) error {
	var wg sync.WaitGroup
	errs := make([]error, len(list))
	slots := make(chan struct{}, atOnce)
	for i, l := range list {
		slots <- struct{}{}
		wg.Go(func() {
			errs[i] = c.Checkpoint(l.stream)
			c.Regulate()
			<-slots
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Checkpoint checkpoints a stream. If there is no room it tries again without the ballast.
// It returns an error that concerns all of the store.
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

// largest returns the streams with the largest tables if all together take too much. Those
// that cannot be checkpointed do not count: the others are not to be checkpointed again and
// again for them.
func (c *Checkpointer) largest() []load {
	limit := c.limit.Load()
	if c.tables.Load() <= limit {
		return nil
	}
	var all []load
	for s := range c.o.Streams {
		if n := s.Table().Octets(); n > 0 && !s.Busy() {
			all = append(all, load{stream: s, table: n})
		}
	}
	return largest(all, limit)
}

// holders returns up to n streams that hold back the oldest records of the log, and can be
// checkpointed.
func (c *Checkpointer) holders(n int) []load {
	var all []load
	for s := range c.o.Streams {
		if h := s.Holds(); h != 0 && !s.Busy() {
			all = append(all, load{s, s.Table().Octets(), h})
		}
	}
	return oldest(all, n)
}

// cancelLongRepairs ends the repairs that take long if log and tables take too much when everything
// else has been checkpointed, or that does not help. The log had that size when the checkpoints
// were chosen. Later growth does not count: no checkpoint has been tried against it.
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

// whileFull tries to checkpoint every stream while the file system is full. What one cannot
// write another may make room for, as its messages have been purged.
func (c *Checkpointer) whileFull() error {
	list := c.holders(math.MaxInt)
	for s := range c.o.Streams {
		if s.Holds() == 0 && s.Unsaved() {
			list = append(list, load{stream: s, table: s.Table().Octets()})
		}
	}
	slices.SortStableFunc(list, func(a, b load) int { return cmp.Compare(a.table, b.table) })
	var failed error
	for i, l := range list {
		if failed == nil && c.fits(list[i:]) {
			c.o.Space.Found() // publishers need not wait for all of it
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
	if c.o.Space.LogFull.Load() { // it goes on when what is purged or deleted has made room
		c.o.Space.Try()
	}
	if why := c.o.Space.Tight(); why != nil {
		c.o.Space.Low(why)
	} else {
		c.o.Space.Found()
	}
	c.o.WakeHousekeeper() // the list of streams
	return nil
}

// fits reports whether there is room for the checkpoints of all streams of a list.
func (c *Checkpointer) fits(list []load) bool {
	free, err := c.o.Space.Free()
	return err == nil && free >= need(list) && c.o.Space.Tight() == nil
}
