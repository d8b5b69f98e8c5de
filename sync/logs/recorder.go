package logs

import (
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"petiole/internal/fleet"
	"petiole/storage/vfs"
)

const (
	maxRecent = 256 << 10 // bytes of the recent lines in memory

	// A warning is saved after saveSoon. Repeats may cause saveBurst saves, and one more each minute.
	// Beyond that they wait for saveLate, so that a flood does not wear the disk.
	saveBurst = 30
	saveSoon  = time.Second
	saveLate  = 10 * time.Minute
	// closeWait bounds each of Close's waits, for the hub and for the disk.
	closeWait = time.Second
)

// Options configure a [Recorder].
type Options struct {
	Store   string // the store directory; if it is empty, nothing is saved
	Disk    vfs.Disk
	Version string
	// CatchCrashes takes over the crash output of the whole process.
	CatchCrashes bool
	// IsCrash reports whether an error that ends the program counts as a crash. It may be nil.
	IsCrash func(error) bool
}

// Recorder holds an edge's recent log lines, and the warnings that wait for the hub. It outlasts the
// links. Logging waits neither for the disk nor for the hub.
type Recorder struct {
	o     Options
	view  atomic.Pointer[view]
	links atomic.Int32  // sessions that can send
	wake  chan struct{} // there is a new entry to send
	told  chan struct{} // the hub has confirmed a batch

	diskLock chan struct{} // guards files
	files    *files        // nil without consent, or if they cannot be opened

	mu          sync.Mutex
	recent      []entry
	recentSize  int
	lines       uint64 // the number of the last recent line
	out         outbox
	saveTimer   *time.Timer
	saveAt      time.Time // zero unless the timer runs
	repeatSaves *rate.Limiter
	lagUntil    time.Time // until then, repeats cause no save
	closed      bool
}

// NewRecorder returns a recorder that shares nothing until SetPolicy.
func NewRecorder(o Options) *Recorder {
	r := &Recorder{o: o, wake: make(chan struct{}, 1), told: make(chan struct{}, 1), diskLock: make(chan struct{}, 1)}
	r.repeatSaves = rate.NewLimiter(rate.Every(time.Minute), saveBurst)
	r.view.Store(&view{})
	return r
}

// Handler returns the handler that records.
func (r *Recorder) Handler() slog.Handler { return handler{r: r} }

// SetPolicy applies to all that is sent from now on, including earlier lines. Withdrawing the consent
// discards what waits. Calls must not overlap. After an error, warnings wait only in memory.
func (r *Recorder) SetPolicy(p *Policy) error {
	r.mu.Lock()
	closed := r.closed
	if r.out.Hub.Differs(p.Hub) {
		r.recent, r.recentSize = nil, 0
		r.saveWithin(saveSoon)
	}
	r.out.setHub(p.Hub)
	r.mu.Unlock()
	old := r.view.Load()
	r.view.Store(&view{share: p.Share, strict: p.Strict, hub: p.Hub, masker: old.masker.with(newMasker(p.Secrets))})
	switch {
	case closed:
	case p.Share:
		return r.openFiles()
	case old.share:
		r.mu.Lock()
		r.out.dropAll()
		r.lagUntil = time.Time{}
		r.mu.Unlock()
		r.closeFiles()
	case len(old.hub) == 0 && len(p.Hub) > 0: // the consent may have ended while the edge was stopped
		return Discard(r.o.Disk, r.o.Store)
	}
	return nil
}

func (r *Recorder) add(e entry, keep bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lines++
	e.Seq = r.lines
	r.recent, r.recentSize = append(r.recent, e), r.recentSize+e.size()
	for r.recentSize > maxRecent {
		r.recentSize -= r.recent[0].size()
		r.recent[0] = entry{}
		r.recent = r.recent[1:]
	}
	if !keep || !r.view.Load().share {
		return
	}
	isNew := r.out.add(e)
	if isNew || e.rank() == rankFatal {
		r.saveWithin(saveSoon)
		signal(r.wake)
	} else if r.saveAt.IsZero() {
		if !r.repeatSaves.Allow() {
			r.lagUntil = time.Now().Add(saveLate)
		}
		r.saveWithin(saveSoon)
	}
}

// saveWithin schedules a save. The caller holds mu.
func (r *Recorder) saveWithin(d time.Duration) {
	at := time.Now().Add(d)
	if r.closed || !r.saveAt.IsZero() && !at.Before(r.saveAt) {
		return
	}
	r.saveAt = at
	if r.saveTimer == nil {
		r.saveTimer = time.AfterFunc(d, r.save)
	} else {
		r.saveTimer.Reset(d)
	}
}

func (r *Recorder) lockDisk() (unlock func()) {
	r.diskLock <- struct{}{}
	return func() { <-r.diskLock }
}

// save writes the outbox. If the disk is full or broken, the warnings that say so still cross from memory.
func (r *Recorder) save() {
	defer r.lockDisk()()
	r.saveLocked()
}

func (r *Recorder) saveLocked() {
	r.mu.Lock()
	out := r.out.clone()
	r.saveAt = time.Time{}
	out.Lagging = !r.closed && time.Now().Before(r.lagUntil)
	if out.Lagging {
		r.saveWithin(time.Until(r.lagUntil))
	}
	r.mu.Unlock()
	if r.files == nil {
		return
	}
	if err := r.files.save(out, r.view.Load().masker); err != nil {
		r.mu.Lock()
		r.saveWithin(saveLate)
		r.mu.Unlock()
	}
}

// openFiles takes over what the previous run has left, and begins to catch crashes.
func (r *Recorder) openFiles() (err error) {
	if r.o.Store == "" {
		return nil
	}
	defer r.lockDisk()()
	otherHub := false
	if r.files == nil {
		if r.files, err = openFiles(r.o); err != nil {
			return err
		}
		saved := r.files.load()
		otherHub = saved.Hub.Differs(r.view.Load().hub)
		r.adopt(saved)
	}
	if !r.o.CatchCrashes || r.files.catching {
		return nil
	}
	if crash, ok := r.files.lastCrash(); ok && !otherHub {
		r.add(crash, true)
		r.saveLocked()
	}
	return r.files.catchCrashes(r.o.Version)
}

// adopt continues with a saved outbox.
func (r *Recorder) adopt(saved outbox) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Equal(saved.Hub, r.out.Hub) { // the next run must know whose crash it finds
		r.saveWithin(0)
	}
	saved.setHub(r.out.Hub)
	for _, e := range r.out.Waiting {
		saved.add(e)
	}
	r.out = saved
	signal(r.wake)
}

func (r *Recorder) closeFiles() {
	defer r.lockDisk()()
	r.saveLocked()
	if r.files != nil {
		r.files.close()
		r.files = nil
	}
}

// Close saves what waits. cause is the error that ends the program, or nil. If a link is up, Close
// first tries to send it, because a program whose disk has failed may never start again.
func (r *Recorder) Close(cause error) {
	r.mu.Lock()
	again := r.closed
	r.closed = true
	if r.saveTimer != nil {
		r.saveTimer.Stop()
	}
	r.mu.Unlock()
	if again || !r.view.Load().share {
		return
	}
	if cause != nil {
		e := newEntry(time.Now(), slog.LevelError.String(), endMessage, versionAttr(r.o.Version), textAttr("error", cause.Error()))
		if r.o.IsCrash != nil && r.o.IsCrash(cause) {
			e.Level = fleet.LevelCrash
		}
		e.Fatal = fingerprint(r.o.Version, cause.Error(), "")
		r.add(e, true)
		r.awaitFatal()
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		r.closeFiles()
	}()
	var giveUp <-chan time.Time
	if cause != nil { // the disk may hang
		giveUp = time.After(closeWait)
	}
	select {
	case <-done:
	case <-giveUp:
	}
}

// awaitFatal waits briefly until the hub has the fatal entries.
func (r *Recorder) awaitFatal() {
	giveUp := time.After(closeWait)
	for r.links.Load() > 0 && r.hasWaiting(func(e entry) bool { return e.rank() == rankFatal }) {
		select {
		case <-r.told:
		case <-giveUp:
			return
		}
	}
}

func (r *Recorder) hasWaiting(match func(entry) bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(r.out.Waiting, match)
}

func versionAttr(version string) attr { return attr{Key: "version", Value: version, Plain: true} }

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
