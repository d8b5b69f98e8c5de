package checkpointer

import (
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/vfs"
)

// rig is a fake store in memory: streams, and a log whose records are one byte each.
type rig struct {
	*Checkpointer
	streams map[string]*fake
	mu      sync.Mutex
	newest  storage.LSN
	oldest  storage.LSN
	done    chan struct{}
	order   []string // the streams in the order of their checkpoints
}

// fake is a fake Stream.
type fake struct {
	r      *rig
	name   string
	table  Table
	holds  storage.LSN
	busy   bool
	yields int
	err    error // the result of its checkpoints
}

func (s *fake) Table() *Table { return &s.table }
func (s *fake) Unsaved() bool { return s.Holds() != 0 }

func (s *fake) Holds() storage.LSN {
	s.r.mu.Lock()
	defer s.r.mu.Unlock()
	return s.holds
}
func (s *fake) Busy() bool  { return s.busy }
func (s *fake) Yield()      { s.yields++ }
func (s *fake) Fits() error { return nil }
func (s *fake) Checkpoint() error {
	s.r.mu.Lock()
	defer s.r.mu.Unlock()
	s.r.order = append(s.r.order, s.name)
	if s.err == nil {
		s.holds = 0
		s.table.Set(0)
	}
	return s.err
}

func (r *rig) Size() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return int64(r.newest - r.oldest + 1)
}

func (r *rig) Oldest() storage.LSN {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.oldest
}

func (r *rig) Trim() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.oldest = r.newest + 1
	for _, s := range r.streams {
		r.oldest = storage.Earlier(s.holds, r.oldest)
	}
	return nil
}

// add adds a fake stream. table is the size of its memtable, and holds is the oldest log record
// that it needs.
func (r *rig) add(name string, table int64, holds storage.LSN) *fake {
	s := &fake{r: r, name: name, holds: holds}
	r.Count(&s.table)
	s.table.Set(table)
	r.streams[name] = s
	return s
}

// newRig returns a fake store with a budget of 100 bytes for the log and 10 bytes for the
// memtables.
func newRig(t *testing.T, newest storage.LSN) *rig {
	r := &rig{streams: map[string]*fake{}, newest: newest, oldest: 1, done: make(chan struct{})}
	nothing := func() {}
	r.Checkpointer = New(Options{
		Budget: Budget{Log: 100, Tables: 10},
		Streams: func(yield func(Stream) bool) {
			for _, name := range slices.Sorted(maps.Keys(r.streams)) {
				if !yield(r.streams[name]) {
					return
				}
			}
		},
		Count: func() int { return len(r.streams) },
		Log:   r,
		Space: space.New(space.Options{
			FS: vfs.OS, Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler), Stored: func() bool { return false },
			WakeHousekeeper: nothing, Retry: nothing, Closing: func() bool { return true }, Fail: func(err error) { t.Error(err) },
		}),
		Settle: func(_ Stream, err error) error { return err },
		Kick:   nothing, WakeHousekeeper: nothing, Done: r.done, Broken: make(chan struct{}),
	})
	return r
}

func TestBulkTableGrowsLarger(t *testing.T) {
	for size, want := range map[int64][]string{25: {"other"}, 35: {"bulk", "other"}} {
		r := newRig(t, 1)
		r.add("bulk", size, 0).table.SetBulk(true)
		r.add("other", 11, 0)
		err := r.keepBudget()
		if slices.Sort(r.order); err != nil || !slices.Equal(r.order, want) {
			t.Errorf("at %d bytes: checkpoints of %v, want %v; %v", size, r.order, want, err)
		}
	}
}

func TestKeepBudget(t *testing.T) {
	for name, test := range map[string]struct {
		newest storage.LSN
		begin  func(r *rig)
		order  []string // the expected checkpoints; concurrent ones are sorted by name
		oldest storage.LSN
	}{
		"within both": {50, func(r *rig) { r.add("a", 5, 1); r.add("b", 5, 2) }, nil, 1},
		"tables":      {50, func(r *rig) { r.add("a", 1, 1); r.add("b", 10, 2) }, []string{"b"}, 1},
		"log: the two oldest, idle or not": {
			80, func(r *rig) { r.add("a", 0, 3); r.add("b", 0, 1); r.add("c", 0, 70) },
			[]string{"a", "b"},
			70,
		},
		"log and tables": {
			80, func(r *rig) { r.add("a", 0, 3); r.add("b", 0, 1); r.add("c", 11, 70) },
			[]string{"a", "b", "c"},
			81,
		},
		"log that nobody needs": {80, func(r *rig) { r.add("a", 0, 0) }, nil, 81},
		"one that is being repaired": {
			80, func(r *rig) { r.add("a", 20, 1).busy = true; r.add("b", 2, 2) },
			[]string{"b"},
			1,
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, test.newest)
			test.begin(r)
			if err := r.keepBudget(); err != nil {
				t.Fatal(err)
			}
			slices.Sort(r.order)
			if !slices.Equal(r.order, test.order) || r.oldest != test.oldest {
				t.Errorf("checkpoints of %v, log from %d; want %v, %d", r.order, r.oldest, test.order, test.oldest)
			}
		})
	}
}

// A long repair is cancelled when it keeps the log above half of its budget, and not earlier.
func TestLongRepairYields(t *testing.T) {
	for newest, want := range map[storage.LSN]int{50: 0, 80: 1} {
		r := newRig(t, newest)
		s := r.add("a", 0, 1)
		s.busy = true
		if err := r.keepBudget(); err != nil {
			t.Fatal(err)
		}
		if got := min(s.yields, 1); got != want {
			t.Errorf("log of %d bytes: yields %d times", newest, s.yields)
		}
	}
}

// A checkpoint that finds the disk full is not a fatal error. Other checkpoints continue, and
// publishers are not kept waiting for a checkpoint that cannot succeed.
func TestNoRoom(t *testing.T) {
	r := newRig(t, 200)
	a, b := r.add("a", 0, 1), r.add("b", 20, 2)
	a.err = syscall.ENOSPC
	r.o.Settle = func(_ Stream, err error) error {
		if space.IsFull(err) {
			return nil
		}
		return err
	}
	if err := r.keepBudget(); err != nil {
		t.Fatal(err)
	}
	if b.holds != 0 || !r.o.Space.Full.Load() || r.logGate.shut.Load() {
		t.Errorf("held %d, full %t, publishers wait %t", b.holds, r.o.Space.Full.Load(), r.logGate.shut.Load())
	}
	a.err = nil // there is room again
	if err := r.keepBudget(); err != nil {
		t.Fatal(err)
	}
	if r.o.Space.Full.Load() || r.oldest != 201 {
		t.Errorf("full %t, log from %d", r.o.Space.Full.Load(), r.oldest)
	}
}

func TestFailureEndsRun(t *testing.T) {
	r := newRig(t, 200)
	r.add("a", 0, 1).err = storage.ErrFailed
	r.Wake()
	if err := r.Run(); !errors.Is(err, storage.ErrFailed) {
		t.Error(err)
	}
}

// Publishers of rarely used streams do not wait for the checkpoints of busy streams. Waiting
// publishers continue when there is room, or when the engine closes.
func TestPass(t *testing.T) {
	for name, end := range map[string]func(r *rig){
		"room": func(r *rig) { r.streams["busy"].table.Set(0); r.regulate() },
		"end":  func(r *rig) { close(r.done) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1)
				busy, calm := r.add("busy", 70<<20, 0), r.add("calm", 0, 0)
				r.o.Budget.Tables = 10 << 20
				r.regulate()
				r.Pass(&calm.table) // the rarely used stream's publisher must not block
				passed := false
				go func() {
					r.Pass(&busy.table)
					passed = true
				}()
				synctest.Wait()
				if passed {
					t.Error("the publisher of a large table does not wait")
				}
				end(r)
				synctest.Wait()
				if !passed {
					t.Error("the publisher still waits")
				}
			})
		})
	}
}

func TestLargeRecordsShutTheGateEarlier(t *testing.T) {
	for _, test := range []struct {
		record int
		most   int64 // the largest total size of the memtables at which publishers do not wait
	}{{0, 60}, {1, 59}, {10, 50}, {1000, 20}} {
		r := newRig(t, 1)
		s := r.add("a", 0, 0)
		r.Expect(test.record)
		for _, table := range []int64{test.most + 1, test.most} {
			s.table.Set(table)
			r.regulate()
			if shut := r.tableGate.shut.Load(); shut != (table > test.most) {
				t.Errorf("records of %d bytes, tables of %d: shut is %t", test.record, table, shut)
			}
		}
	}
}

func TestReplaying(t *testing.T) {
	r := newRig(t, 1)
	r.o.Budget = Budget{Log: 6400, Tables: 160} // with this budget, the sizes are checked after every 10 replayed bytes
	r.limit.Store(160)
	a := r.add("a", 961, 1)
	if list := r.Replaying(9); list != nil {
		t.Errorf("%d streams after 9 bytes", len(list))
	}
	if list := r.Replaying(1); len(list) != 1 || list[0] != Stream(a) {
		t.Errorf("%d streams after 10 bytes", len(list))
	}
	a.table.Set(960) // exactly the total size at which publishers would wait
	if list := r.Replaying(10); list != nil {
		t.Errorf("%d streams with small tables", len(list))
	}
}

func TestTables(t *testing.T) {
	r := newRig(t, 1)
	a, memory := r.add("a", 5, 0), new(Table)
	memory.Set(7)
	r.add("b", 6, 0)
	if got := r.TableBytes(); got != 11 {
		t.Errorf("all take %d", got)
	}
	a.table.Drop()
	a.table.Set(9) // has no effect after Drop
	if got := r.TableBytes(); got != 6 {
		t.Errorf("without a they take %d", got)
	}
}

// racingLog is a log that is trimmed, as if by another goroutine, after a given number of calls of
// Size.
type racingLog struct {
	*rig
	calls int
}

func (l *racingLog) Trim() error { return nil }

func (l *racingLog) Size() int64 {
	size := l.rig.Size()
	if l.calls--; l.calls == 0 {
		_ = l.rig.Trim() // never fails
	}
	return size
}

// The eraser and the housekeeper trim the log without waking the checkpointer. At whatever moment
// they do so, keepBudget must not leave publishers blocked. Blocked publishers commit nothing, so
// nothing would wake the checkpointer again.
func TestConcurrentTrimLeavesGateOpen(t *testing.T) {
	for calls := 1; ; calls++ {
		r := newRig(t, 200)
		log := &racingLog{r, calls}
		r.o.Log = log
		if err := r.keepBudget(); err != nil {
			t.Fatal(err)
		}
		if r.logGate.shut.Load() {
			t.Errorf("trim after call %d of Size: publishers wait for a log of %d bytes", calls, r.Size())
		}
		if log.calls > 0 {
			return
		}
	}
}

// growing is a log that grows on every call of Size.
type growing struct{ *rig }

func (g growing) Size() int64 {
	size := g.rig.Size()
	g.newest++
	return size
}

// A repair is cancelled only after checkpoints have failed to shorten the log.
func TestRepairOutlastsLogThatHasJustGrown(t *testing.T) {
	for newest := storage.LSN(40); newest < 60; newest++ {
		r := newRig(t, newest)
		r.o.Log = growing{r}
		repaired := r.add("a", 0, 1)
		repaired.busy = true
		r.add("b", 0, 2)
		if err := r.keepBudget(); err != nil {
			t.Fatal(err)
		}
		if repaired.yields > 0 && len(r.order) == 0 {
			t.Errorf("a log of %d bytes ended the repair before any checkpoint", newest)
		}
	}
}
