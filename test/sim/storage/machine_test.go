package storage

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"petiole/internal/testkit/simfs"
	"petiole/storage/simbolt"
	"petiole/storage/vfs"
)

// machine is a simulated computer with one disk. wal holds the log's files and bolt holds bbolt's
// files. A power cut affects both.
type machine struct {
	dir      string
	rng      *rand.Rand
	spaceRNG *rand.Rand // decides when the disk is full; a separate generator, so that this does not change other random choices
	wal      *simfs.FS
	bolt     *simbolt.Disk

	broken string // the file system call that is deliberately broken; see router.broken

	off atomic.Bool // the power is cut or the process is killed

	mu     sync.Mutex
	ops    int // operations on the log's disk since the node last started
	cutAt  int // the number of the disk operation at which the power is cut; 0: none
	failAt int // the number of the disk operation that fails
	failOp func(simfs.Op) bool
	err    error // the error that the failing operation returns
	fault  bool  // an operation has failed or is going to fail
	lazy   int   // how many times each disk operation yields the processor, to simulate a slow disk
	callAt int   // the number of the disk operation at which the function in call runs
	call   func()
	what   string // description of the last injected fault

	// The disk is full from the workload operation number fullAt until the one numbered roomAt. 0
	// means that it does not fill up before the node next stops. wasFull stays set until the next
	// start.
	fullAt, roomAt int
	full, wasFull  atomic.Bool
	roomSince      time.Time
}

// fillUp decides whether, and when, the disk is full between this start of the node and its next
// stop.
func (m *machine) fillUp() {
	m.full.Store(false)
	m.wasFull.Store(false)
	m.wal.SetCapacity(0)
	m.bolt.SetFull(nil)
	m.fullAt, m.roomAt = 0, 0
	if *flagFull && m.spaceRNG.IntN(3) == 0 {
		m.fullAt = 1 + m.spaceRNG.IntN(40)
		m.roomAt = m.fullAt + 1 + m.spaceRNG.IntN(30)
	}
}

// space fills the disk or frees it, if that is planned for workload operation n.
func (m *machine) space(n int) {
	switch n {
	case m.fullAt:
		m.fill(m.spaceRNG.Int64N(32 << 10))
	case m.roomAt:
		m.makeRoom()
	}
}

// fill fills the disk until only the given number of bytes is free.
func (m *machine) fill(free int64) {
	m.full.Store(true)
	m.wasFull.Store(true)
	m.wal.SetCapacity(max(m.wal.Used()+free, 1))
	m.bolt.SetFull(&fs.PathError{Op: "write", Path: "file", Err: syscall.ENOSPC})
}

func (m *machine) makeRoom() {
	m.wal.SetCapacity(0)
	m.bolt.SetFull(nil)
	m.full.Store(false)
	m.roomSince = time.Now()
}

// newMachine returns a machine for a seed. number distinguishes several machines of one seed.
func newMachine(t *testing.T, seed, number uint64) *machine {
	base := "/dev/shm" // this directory is a tmpfs, where bbolt's syncs cost nothing
	if _, err := os.Stat(base); err != nil {
		base = ""
	}
	dir, err := os.MkdirTemp(base, "petiole-sim-")
	if err != nil {
		t.Fatal(err)
	}
	store := filepath.Join(dir, "store")
	if err := os.Mkdir(store, 0o700); err != nil {
		t.Fatal(err)
	}
	m := &machine{
		dir: store, rng: rand.New(rand.NewPCG(seed, 3+number<<8)), spaceRNG: rand.New(rand.NewPCG(seed, 5+number<<8)), wal: simfs.New(seed), bolt: simbolt.New(store, seed),
	}
	return m
}

// close removes the machine's real files. They are in tmpfs, and the files of thousands of seeds
// would not fit in memory.
func (m *machine) close() {
	m.bolt.Close()
	_ = os.RemoveAll(filepath.Dir(m.dir))
}

// outside returns a path outside the store directory. Injected faults do not affect files there.
func (m *machine) outside(name string) string { return filepath.Join(filepath.Dir(m.dir), name) }

func (m *machine) fs() vfs.FS {
	return &router{dir: m.dir, mem: m.wal, real: vfs.OS, bolt: m.bolt, broken: m.broken}
}

// boot prepares the simulated computer for the node's next start.
func (m *machine) boot() {
	m.off.Store(false)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ops, m.cutAt, m.failAt, m.callAt, m.what, m.fault = 0, 0, 0, 0, "", false
	m.lazy = []int{0, 0, 3, 20}[m.rng.IntN(4)]
	m.wal.SetHook(m.hook)
	m.fillUp()
}

// hook is called for every change to the log's disk.
func (m *machine) hook(op simfs.Op, name string) error {
	if m.off.Load() {
		return simfs.ErrPowerOff
	}
	for range m.lazy {
		runtime.Gosched() // simulate a slow disk, so that other goroutines run
	}
	m.mu.Lock()
	m.ops++
	cut := m.cutAt > 0 && m.ops >= m.cutAt
	slow := m.callAt > 0 && m.ops >= m.callAt
	call := m.call
	if slow {
		m.call = nil
	}
	var err error
	if m.failAt > 0 && m.ops >= m.failAt && (m.failOp == nil || m.failOp(op)) {
		m.failAt, err, m.fault = 0, m.err, true
		m.what = fmt.Sprintf("%s %s: %v", opName(op), name, err)
	}
	if cut {
		m.what = fmt.Sprintf("cut at %s %s", opName(op), name)
	}
	m.mu.Unlock()
	if slow && call != nil {
		call()
	}
	if slow && op == simfs.OpWrite { // sleep only in writes: during other operations the log holds locks that other goroutines wait for
		time.Sleep(time.Millisecond) // let the work that call has started proceed until it needs this disk
	}
	if cut {
		m.powerOff()
		return simfs.ErrPowerOff
	}
	return err
}

func opName(op simfs.Op) string {
	names := []string{"create", "write", "truncate", "preallocate", "sync", "rename", "remove", "syncdir"}
	if int(op) < len(names) {
		return names[op]
	}
	return fmt.Sprint("operation ", int(op))
}

// powerOff cuts the power. It may be called from within a disk operation.
func (m *machine) powerOff() {
	if m.off.Swap(true) {
		return
	}
	m.bolt.Off()
}

// plan schedules the fault, such as a power cut, that will stop the node.
func (m *machine) plan(kind string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := m.ops + 1 + m.rng.IntN(1<<m.rng.IntN(9))
	switch kind {
	case "cut":
		m.cutAt = n
	case "bolt":
		m.bolt.CutAtUpdate(1+m.rng.IntN(1<<m.rng.IntN(6)), func() {
			m.mu.Lock()
			m.what = "cut within a commit of bbolt"
			m.mu.Unlock()
			m.powerOff()
		})
	case "eio":
		m.failAt, m.failOp, m.err = n, nil, syscall.EIO
	case "sync":
		m.failAt, m.err = m.ops+1+m.rng.IntN(40), syscall.EIO
		m.failOp = func(op simfs.Op) bool { return op == simfs.OpSync || op == simfs.OpSyncDir }
	case "bolteio":
		m.fault = true
		m.bolt.FailUpdate(1+m.rng.IntN(1<<m.rng.IntN(5)), simbolt.Fault(m.rng.IntN(2)), syscall.EIO)
	}
}

// cutWithin cuts the power at one of the next n disk operations.
func (m *machine) cutWithin(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cutAt = m.ops + 1 + m.rng.IntN(n)
}

// callWithin calls f at one of the next n disk operations. From then until stop is called, each
// write first lets the other goroutines run until they block. Do not use callWithin with a sync
// interval, because the log then holds a lock while it writes.
func (m *machine) callWithin(n int, f func()) (stop func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.callAt, m.call = m.ops+1+m.rng.IntN(n), f
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.callAt, m.call = 0, nil
	}
}

// next puts the disk into the state that the node finds at its next start. The stopped engine must
// no longer use the disk.
func (m *machine) next(power bool) error {
	m.powerOff()
	m.wal.SetHook(nil)
	if power {
		m.wal = m.wal.PowerCut()
		return m.bolt.PowerCut()
	}
	m.wal = m.wal.Kill()
	return m.bolt.Kill()
}

// watchdog ends the test if a seed runs so long that it must be stuck in a mutex deadlock, which
// synctest does not detect. The watchdog runs outside the synctest bubble, so it uses real time.
func watchdog(seed uint64, limit time.Duration) (stop func() bool) {
	return time.AfterFunc(limit, func() {
		debug.SetTraceback("all")
		panic(fmt.Sprintf("seed %d does not end", seed))
	}).Stop
}
