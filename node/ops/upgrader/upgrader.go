// Package upgrader takes a running edge through an upgrade from its hub. It stages the release, waits
// for its turn and restarts the edge. In the new program it confirms the trial, and in the fallback it
// reports the failure. Package launcher chooses the program at each start, and has the design.
package upgrader

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/release"
	"petiole/node/ops/launcher"
	"petiole/storage/vfs"
	"petiole/sync/upgrade"
)

// Hub is the edge's end of the link's service; see [upgrade.Edge].
type Hub interface {
	SetStatus(fleet.Upgrade)
	Status() fleet.Upgrade
	Fetch(ctx context.Context, f vfs.File, sum [32]byte, size int64) error
	AwaitGo(ctx context.Context, order string) error
}

// Process is the running program; see [launcher.Process].
type Process interface {
	Version() string
	Launched() bool
	InstalledVersion(context.Context) (string, error)
	Obstacle(dir string) string
	Boot() string
	ConfigHash() string
	Verify(launcher.Release) error
	Check(context.Context, *launcher.Release) error
	CopyProgram(io.Writer) error
	Trial() *launcher.Trial
	Beat()
	DismissGuard()
	BeginRun(now time.Time) (crashes int)
}

// Edge is the node that is upgraded.
type Edge interface {
	// Consent returns the owner's keys, and whether each release waits for [Upgrader.Accept].
	Consent() (keys []string, ask bool)
	// Unapplied returns an error if a restart would read another configuration than the one that runs.
	// It wraps [ErrInvalid] if that cannot be loaded, and [ErrNoStart] if a start would fail for another cause.
	Unapplied() error
	// Disclose returns what the hub may read of a reason.
	Disclose(launcher.Reason) string
	Health() Health
	// Alive blocks if the edge is deadlocked.
	Alive()
	// WithReserve makes room for a small write on a full disk.
	WithReserve(write func() error) error
	// Flush waits until the hub has the present messages of memory streams. If ctx ends first, it returns
	// the name of such a stream.
	Flush(ctx context.Context) (backlog string)
	// Drain is like Flush, but first disconnects the clients for good.
	Drain(ctx context.Context) (backlog string)
	// Restart begins a clean stop, after which the service manager starts the launcher.
	Restart()
	// Confirmed lifts the trial's limits.
	Confirmed()
}

// ErrInvalid says that the edge could not start with the configuration on disk.
var ErrInvalid = errors.New("it cannot be loaded")

// ErrNoStart says that a start would fail, although `check` passes.
var ErrNoStart = errors.New("a start would fail")

// Health is what an upgrade must know of the edge's status.
type Health struct {
	Linked        bool
	MemoryBacklog string // a memory stream whose backlog a restart would lose
	Damaged       bool   // this process has found damage in the store
	Confined      string // a listener that no longer serves some of its clients
	// Each part, such as "import PRICES", is in one of these lists. Held parts wait for the hub, the
	// budget or the like.
	Working, Faults, Held []string
}

// Options are the surroundings of an Upgrader. All are required.
type Options struct {
	Store   launcher.Store
	Hub     Hub
	Process Process
	Edge    Edge
	Now     func() time.Time // the local time
	Log     *slog.Logger
}

// poll is the interval at which a waiting upgrade or a trial looks at the edge.
const poll = time.Second

// Upgrader runs the upgrades of one process. The edge must hold the store's lock from New until Run
// has returned.
type Upgrader struct {
	Options
	obstacle  string
	fallback  *launcher.Release // of this process's trial; nil is the installed program
	onTrial   atomic.Bool
	stamp     highestStamp
	accepts   chan acceptance
	state     launcher.State // belongs to Run
	installed string         // the package's version, if a release runs; belongs to Run
	edited    string         // the order whose trial an edit of the configuration has prevented; belongs to Run

	mu        sync.Mutex
	order     upgrade.Order
	interrupt context.CancelFunc // makes Run look at the order again
	reported  fleet.Upgrade
	reason    launcher.Reason // of reported, with all its detail
	failed    time.Time       // when the reported upgrade has failed
}

// New reads what earlier processes have left, and sets the status for the hub.
func New(o Options) *Upgrader {
	u := &Upgrader{Options: o, obstacle: o.Process.Obstacle(o.Store.Root), accepts: make(chan acceptance), interrupt: func() {}}
	u.onTrial.Store(o.Process.Trial() != nil)
	u.state, _ = o.Store.Load() // the launcher has reported the error
	u.fallback = u.state.Confirmed
	u.loadStamp()
	if u.obstacle == "" && !u.OnTrial() {
		tried := u.state.Upgrade.Step == launcher.Tried
		u.endTrial()
		last := u.state.Upgrade
		u.dropSuperseded()
		if tried && last.Step == launcher.Failed {
			u.state.Upgrade = last // the hub must learn of it, even if a package has replaced the release
		}
		u.failGivenUp()
		u.failCrashing()
	}
	u.reportState()
	return u
}

// dropSuperseded removes the releases that the running program has replaced.
func (u *Upgrader) dropSuperseded() {
	st, running := u.state, u.Process.Version()
	var err error
	switch {
	case u.Process.Launched():
		u.noteVersion() // a power cut may have interrupted the confirmation
	case st.Upgrade.Step == "" || st.Above(running) != nil:
	case release.Compare(st.Upgrade.Release.Version, running) <= 0:
		u.state = launcher.State{}
		err = u.Store.Clear()
	case st.Confirmed != nil:
		st.Confirmed = nil
		err = u.save(st)
	}
	u.warnLeftovers(errors.Join(err, u.Store.PruneThrough(u.state, running), u.Store.RemoveIfEmpty()))
}

func (u *Upgrader) noteVersion() {
	if err := u.Edge.WithReserve(func() error { return u.Store.NoteVersion(u.Process.Version()) }); err != nil {
		u.Log.Warn("cannot record the release's version for backups; the next start tries again", "error", err)
	}
}

func (u *Upgrader) warnLeftovers(err error) {
	if err != nil {
		u.Log.Warn("cannot remove an earlier release from the store; it only takes space", "error", err)
	}
}

// findInstalled learns which version would run if the store lost its releases.
func (u *Upgrader) findInstalled(ctx context.Context) {
	if !u.Process.Launched() {
		return
	}
	var err error
	u.installed, err = u.Process.InstalledVersion(ctx)
	if err != nil && ctx.Err() == nil {
		u.Log.Warn("the installed program does not tell its version; install the package again", "error", err)
	}
}

// Run works until ctx ends or the edge restarts.
func (u *Upgrader) Run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var saver sync.WaitGroup
	defer saver.Wait()
	defer cancel()
	if u.obstacle == "" {
		saver.Go(func() { u.saveStamps(ctx) })
	}
	if u.OnTrial() && !u.runTrial(ctx) {
		return
	}
	u.findInstalled(ctx)
	for ctx.Err() == nil {
		work, interrupt := context.WithCancel(ctx)
		u.mu.Lock()
		order := u.order
		u.interrupt = interrupt
		u.mu.Unlock()
		if u.follow(work, order) {
			interrupt()
			u.drain(ctx, upgradeDrain)
			u.Edge.Restart()
			return
		}
		<-work.Done()
	}
}

// Limits of the time that exports of memory streams get before a restart.
const (
	flushTime     = 10 * time.Second // while clients are served; after it the edge gives its turn back
	upgradeDrain  = 2 * time.Minute  // for what has come since; the hub's "go" lasts longer
	rollbackDrain = 10 * time.Second // below stopTime
)

// drain prepares a restart, and reports whether that loses no exported message.
func (u *Upgrader) drain(ctx context.Context, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	backlog := u.Edge.Drain(ctx)
	if backlog != "" {
		u.Log.Error("the restart for an upgrade or a rollback drops the backlog of a memory stream; use a file stream to keep it", "stream", backlog)
	}
	return backlog == ""
}

// Order passes on the hub's order. It does not block.
func (u *Upgrader) Order(o upgrade.Order) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if o.ID != u.order.ID || o.Hours != u.order.Hours || u.stamp.outdates(o) != u.stamp.outdates(u.order) {
		u.interrupt()
	}
	u.order = o
	u.stamp.raise(o.Stamp)
}

// outdated judges the order's latest stamp, which may change while Run follows the order.
func (u *Upgrader) outdated() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.stamp.outdates(u.order)
}

// Review judges the order again, after a change of the configuration.
func (u *Upgrader) Review() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.interrupt()
}

// save makes st the state, if it can be written.
func (u *Upgrader) save(st launcher.State) error {
	err := u.Edge.WithReserve(func() error { return u.Store.Save(st) })
	if err == nil {
		u.state = st
	}
	return err
}
