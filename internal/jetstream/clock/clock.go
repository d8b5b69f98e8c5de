// Package clock tells the time by which messages age and timers run.
package clock

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/storage"
	"petiole/storage/metadb"
)

// Wall clocks of gateways are wrong at times: a board without a battery begins
// in another year, and is put right minutes later. Messages must not age by that.
// The rule:
//
//   - Messages age by a clock of their own. While the process runs it goes with the
//     monotonic clock, wherever the wall clock goes. A message expires when it has
//     been stored for its maximum age or time to live by that clock, whatever its
//     own time says.
//   - Over a restart the age clock goes on by what the wall clock says has passed. If
//     that is less than nothing or more than a day, it cannot be told from a clock that
//     was set, and nothing has passed: what was stored before expires later by as much,
//     what is stored from now on is not concerned.
//   - Each stream is told in its log how both clocks stand, before the first message of
//     a run and after a leap. From that, not from times, follows what has expired; so a
//     message of an edge begins to age when it is stored.
//   - The window of message ids has a clock of its own, the steady one, which each
//     publish carries into the log: it goes with the monotonic clock, so that no
//     leap makes an id known for a shorter or longer time. A start has it go on
//     from the latest time in the window, by what the age clock says has passed.
//   - Timers have the monotonic clock too: what is waited for (acknowledgements,
//     requests, heartbeats, consumers without use) comes neither earlier nor later
//     wherever the wall clock goes. A pause ends when the wall clock says so,
//     within a minute after a leap.
const (
	// MinJump is how far the wall clock has to get away from the monotonic one to have
	// leapt rather than been slewed; beyond leapTold the log says so.
	MinJump  = 100 * time.Millisecond
	warnJump = 10 * time.Second
	// MaxDowntime is the longest time between two runs that is Believed.
	MaxDowntime = 24 * time.Hour
	// SaveEvery is how often it is saved what time it is, for the next start.
	SaveEvery = 6 * time.Hour
	// LogEvery is how often a stream in use is told, for a start after a power cut.
	LogEvery = 10 * time.Minute
	// maxOffsets is how many turns are remembered.
	maxOffsets = 16
)

// Ages is the clock by which messages age.
type Ages struct {
	ahead atomic.Int64 // of the wall clock; changed under mu
	base  int64        // what it says when the monotonic clock says 0

	mu    sync.Mutex
	Saved Saved
	Dirty bool // saved is not in the meta database
}

// Reading is what both clocks said at a moment, Unix nanoseconds.
type Reading struct {
	Aged int64 `json:"aged"`
	Wall int64 `json:"wall"`
}

// Saved is the age clock in the meta database, JSON under keyAges.
type Saved struct {
	// Offsets are the moments from which on the clocks have stood as they did, oldest
	// first; Seen is the last one known.
	Offsets []Reading `json:"turns"`
	Seen    Reading   `json:"seen"`
}

const (
	bucketClock = "clock"
	keyAges     = "ages"
	keyLeaps    = "leaps" // of versions without the age clock: Leap
)

// Jump is a leap of the wall clock.
type Jump struct {
	Was  int64 `json:"was"`  // what the clock would have said, Unix ns
	Wall int64 `json:"wall"` // what it did say
}

// TrustedElapsed returns how much time has passed between two moments by the wall clock,
// as far as that can be TrustedElapsed.
func TrustedElapsed(from, to int64) int64 {
	if d := to - from; d >= 0 && d <= int64(MaxDowntime) {
		return d
	}
	return 0
}

// Start begins when the monotonic clock says 0, with what earlier runs have left; told
// is the latest that any stream has been told. It reports whether all of the time
// since has been Believed.
func (c *Ages) Start(saved Saved, told Reading, wall int64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Saved = saved
	last := saved.Seen
	if told.Aged > last.Aged {
		last = told
		c.setOffset(told) // unless it has been saved
	}
	if last.Aged == 0 { // the first start
		last = Reading{wall, wall}
	}
	c.base = last.Aged + TrustedElapsed(last.Wall, wall)
	c.setOffset(Reading{c.base, wall})
	return TrustedElapsed(last.Wall, wall) == wall-last.Wall
}

// setOffset notes how the clocks stand. The caller holds the lock.
func (c *Ages) setOffset(r Reading) {
	c.ahead.Store(r.Aged - r.Wall)
	c.Saved.Seen = r
	t := &c.Saved.Offsets
	if n := len(*t); n > 0 && (*t)[n-1].Aged-(*t)[n-1].Wall == r.Aged-r.Wall {
		return
	}
	if *t = append(*t, r); len(*t) > maxOffsets {
		*t = slices.Delete(*t, 1, 2) // the first one is when it began
	}
	c.Dirty = true
}

// Now returns what the clock says, and by how much the wall clock has leapt if that
// was not known yet.
func (c *Ages) Now(wall int64, mono time.Duration) (aged int64, leapt time.Duration) {
	off := func() time.Duration { return time.Duration(wall + c.ahead.Load() - c.base - int64(mono)) }
	if off().Abs() < MinJump {
		return wall + c.ahead.Load(), 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if leapt = off(); leapt.Abs() >= MinJump {
		c.setOffset(Reading{c.base + int64(mono), wall})
	}
	return wall + c.ahead.Load(), leapt
}

// Since returns how much time had passed at aged since the wall clock said then. A
// power cut takes the last minutes before a turn, up to ToldEvery; a message can be of
// those.
func (c *Ages) Since(then, aged int64) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	end := aged
	for i := len(c.Saved.Offsets) - 1; i >= 0; i-- {
		t := c.Saved.Offsets[i]
		if at := t.Aged + then - t.Wall; then >= t.Wall && at <= end+int64(LogEvery) {
			return time.Duration(aged - min(at, end))
		}
		end = t.Aged
	}
	first := c.Saved.Offsets[0]
	return time.Duration(TrustedElapsed(then, first.Wall) + aged - first.Aged)
}

// Clock tells the time by which messages age and timers run.
type Clock struct {
	read   func() time.Time // the wall clock, with the monotonic one
	log    *slog.Logger
	onJump func()        // is told that there is something to save; must not block
	begun  time.Time     // when it was started
	shift  time.Duration // of Moment, for the clock of a replicated stream
	ages   Ages
}

// New returns a clock that says what read does until it is started.
func New(read func() time.Time, log *slog.Logger, turned func()) *Clock {
	return &Clock{read: read, log: log, onJump: turned}
}

// Start has the clock go on from what earlier runs have left in the meta database; told is
// the latest that any stream has been told.
func (c *Clock) Start(meta *metadb.DB, told Reading) {
	var saved Saved
	if err := readClock(meta, keyAges, &saved); err != nil {
		c.log.Error("what time it was cannot be read; messages may expire later", "err", err)
		saved = Saved{}
	}
	c.begun = c.read()
	if !c.ages.Start(saved, told, c.begun.UnixNano()) {
		c.log.Warn("the clock has been set, or the program has not run for more than a day: that time does not count towards the age of messages",
			"clock", c.begun.UTC())
	}
}

func readClock(meta *metadb.DB, key string, v any) error {
	b, err := meta.Get(bucketClock, key)
	if errors.Is(err, storage.ErrNotFound) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(b, v)
	}
	return err
}

// ReadJumps returns the leaps that versions without an age clock have noted.
func ReadJumps(meta *metadb.DB) (leaps []Jump, err error) {
	err = readClock(meta, keyLeaps, &leaps)
	return leaps, err
}

// Save saves what time it is, if the clocks have turned or it is asked for.
func (c *Clock) Save(meta *metadb.DB, always bool) error {
	now := c.read()
	aged := c.Aged(now)
	a := &c.ages
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.Dirty && !always {
		return nil
	}
	a.Saved.Seen = Reading{aged, now.UnixNano()}
	b, err := json.Marshal(&a.Saved)
	if err == nil {
		err = meta.Put(bucketClock, metadb.KV{Key: keyAges, Value: b})
	}
	if err != nil {
		return fmt.Errorf("saving what time it is: %w", err)
	}
	a.Dirty = false
	return nil
}

// Now returns the time by the wall clock, with the monotonic one.
func (c *Clock) Now() time.Time { return c.read() }

// Aged returns what the age clock says.
func (c *Clock) Aged(now time.Time) int64 {
	if c.begun.IsZero() {
		return now.UnixNano()
	}
	aged, leapt := c.ages.Now(now.UnixNano(), now.Sub(c.begun))
	if leapt != 0 {
		c.onJump()
	}
	if leapt.Abs() >= warnJump {
		c.log.Warn("the clock has been set; messages do not age by that", "by", leapt, "clock", now.UTC())
	}
	return aged
}

// Since returns how much time had passed at aged since the wall clock said then.
func (c *Clock) Since(then, aged int64) time.Duration { return c.ages.Since(then, aged) }

// Running returns for how long the clock has run.
func (c *Clock) Running(now time.Time) time.Duration { return now.Sub(c.begun) }

// Moment returns the time by the clock of timers and consumers: what the wall clock said
// when this one was started, and what has passed since.
func (c *Clock) Moment() time.Time {
	now := c.read()
	if c.begun.IsZero() {
		return now
	}
	return c.begun.Add(now.Sub(c.begun) + c.shift)
}

// Skew returns how far the wall clock is ahead of Moment. Less than a second is nothing: both
// clocks are not read in the same instant.
func (c *Clock) Skew() time.Duration {
	if c.begun.IsZero() {
		return 0
	}
	now := c.read()
	by := now.Round(0).Sub(c.begun.Round(0)) - now.Sub(c.begun) - c.shift
	if by.Abs() < time.Second {
		return 0
	}
	return by.Round(time.Millisecond)
}
