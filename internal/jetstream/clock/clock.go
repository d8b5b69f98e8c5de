// Package clock provides the clocks by which messages age and timers run.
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

// The wall clock of an edge device is sometimes wrong: a board without a battery boots in another
// year, and is corrected minutes later. Such jumps must not age messages. The rules:
//
//   - Messages age by the age clock. While the process runs, it follows the monotonic clock and
//     ignores jumps of the wall clock. A message expires when it has been stored for its maximum
//     age or TTL by the age clock, whatever its timestamp is.
//   - Across a restart the age clock advances by the elapsed wall time. If that is negative or more
//     than a day, it looks the same as a clock that was set, so the age clock does not advance.
//     Earlier messages then expire later by that amount. New messages are not affected.
//   - Each stream logs a reading of both clocks before its first message after a start, and after a
//     jump. Expiry is computed from these readings, not from timestamps. So a message from an edge
//     starts to age when it is stored.
//   - Deduplication uses the steady clock, whose reading each publish carries into the log. It
//     follows the monotonic clock, so no jump shortens or lengthens the duplicate window. After a
//     start it continues from the latest time in the window, plus the time elapsed on the age
//     clock.
//   - Timers use the monotonic clock too, so jumps do not affect ack waits, pull requests,
//     heartbeats or inactive thresholds. A consumer's pause ends by the wall clock, within a minute
//     after a jump.
const (
	// MinJump is how far the wall clock must move away from the monotonic clock to count as a jump,
	// and not as a gradual adjustment. A jump of warnJump or more is logged.
	MinJump  = 100 * time.Millisecond
	warnJump = 10 * time.Second
	// MaxDowntime is the longest time between a stop and the next start that counts towards the age
	// of messages.
	MaxDowntime = 24 * time.Hour
	// SaveEvery is the interval at which a clock reading is saved for the next start.
	SaveEvery = 6 * time.Hour
	// LogEvery is the interval at which an active stream writes a clock reading to the log. A start
	// after a power cut continues from the last such reading.
	LogEvery = 10 * time.Minute
	// maxOffsets limits the length of Saved.Offsets.
	maxOffsets = 16
)

// Ages is the age clock, by which messages expire. It follows the monotonic clock, so jumps of the
// wall clock do not affect it.
type Ages struct {
	ahead atomic.Int64 // the age clock minus the wall clock; changed under mu
	base  int64        // the age clock's reading at monotonic time 0

	mu    sync.Mutex
	Saved Saved
	Dirty bool // set while the field Saved has changes that are not in the meta database yet
}

// Reading holds the age clock and the wall clock at one moment, in Unix nanoseconds.
type Reading struct {
	Aged int64 `json:"aged"`
	Wall int64 `json:"wall"`
}

// Saved is the age clock's state in the meta database, as JSON under keyAges.
type Saved struct {
	// Offsets has one reading for each time that the difference between the age clock and the wall
	// clock changed, oldest first. Seen is the latest reading.
	Offsets []Reading `json:"turns"`
	Seen    Reading   `json:"seen"`
}

const (
	bucketClock = "clock"
	keyAges     = "ages"
	keyLeaps    = "leaps" // a list of Jump, written by versions without the age clock
)

// Jump is a jump of the wall clock.
type Jump struct {
	Was  int64 `json:"was"`  // the time that the wall clock would have shown without the jump, in Unix nanoseconds
	Wall int64 `json:"wall"` // the time that the wall clock showed after the jump
}

// TrustedElapsed returns the time between two wall clock readings. It returns 0 if that is negative
// or exceeds MaxDowntime, because the clock may then have been set in between.
func TrustedElapsed(from, to int64) int64 {
	if d := to - from; d >= 0 && d <= int64(MaxDowntime) {
		return d
	}
	return 0
}

// Start starts the age clock at monotonic time 0, continuing from the saved state. The argument
// told is the latest clock reading that any stream has logged. Start reports whether the age clock
// has advanced by all the wall time since the latest reading.
func (c *Ages) Start(saved Saved, told Reading, wall int64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Saved = saved
	last := saved.Seen
	if told.Aged > last.Aged {
		last = told
		c.setOffset(told) // adds no offset if the reading was already saved
	}
	if last.Aged == 0 { // the first start
		last = Reading{wall, wall}
	}
	c.base = last.Aged + TrustedElapsed(last.Wall, wall)
	c.setOffset(Reading{c.base, wall})
	return TrustedElapsed(last.Wall, wall) == wall-last.Wall
}

// setOffset records the difference between the age clock and the wall clock in the reading r. The
// caller holds the lock.
func (c *Ages) setOffset(r Reading) {
	c.ahead.Store(r.Aged - r.Wall)
	c.Saved.Seen = r
	t := &c.Saved.Offsets
	if n := len(*t); n > 0 && (*t)[n-1].Aged-(*t)[n-1].Wall == r.Aged-r.Wall {
		return
	}
	*t = append(*t, r)
	if len(*t) > maxOffsets {
		*t = slices.Delete(*t, 1, 2) // drop the second-oldest reading; the oldest marks when the age clock began, and must stay
	}
	c.Dirty = true
}

// Now returns the age clock's time, and the size of a wall clock jump if this call has detected
// one.
func (c *Ages) Now(wall int64, mono time.Duration) (aged int64, leapt time.Duration) {
	off := func() time.Duration { return time.Duration(wall + c.ahead.Load() - c.base - int64(mono)) }
	if off().Abs() < MinJump {
		return wall + c.ahead.Load(), 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	leapt = off()
	if leapt.Abs() >= MinJump {
		c.setOffset(Reading{c.base + int64(mono), wall})
	}
	return wall + c.ahead.Load(), leapt
}

// Since returns how much time has passed on the age clock between two moments. The earlier one,
// then, is a wall clock time. The later one, aged, is an age clock time. Since converts then with
// the offset between the clocks that was valid at the time. It accepts an offset for up to LogEvery
// after its recorded end, because a power cut can lose the readings of that last stretch.
func (c *Ages) Since(then, aged int64) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	end := aged
	for _, t := range slices.Backward(c.Saved.Offsets) {
		if at := t.Aged + then - t.Wall; then >= t.Wall && at <= end+int64(LogEvery) {
			return time.Duration(aged - min(at, end))
		}
		end = t.Aged
	}
	first := c.Saved.Offsets[0]
	return time.Duration(TrustedElapsed(then, first.Wall) + aged - first.Aged)
}

// Clock provides the times by which messages age and timers run.
type Clock struct {
	read   func() time.Time // returns the wall time with a monotonic reading
	log    *slog.Logger
	onJump func()        // called when a jump of the wall clock has to be saved; must not block
	begun  time.Time     // the time of Start
	shift  time.Duration // offset that Moment adds to its result; nonzero only in the clock of a replicated stream
	ages   Ages
}

// New returns a clock. Until Start is called, the clock just passes on the times that the function
// read returns.
func New(read func() time.Time, log *slog.Logger, turned func()) *Clock {
	return &Clock{read: read, log: log, onJump: turned}
}

// Start continues the clock from the state that was saved in the meta database before this start.
// The argument told is the latest clock reading that any stream has logged.
func (c *Clock) Start(meta *metadb.DB, told Reading) {
	var saved Saved
	if err := readClock(meta, keyAges, &saved); err != nil {
		c.log.Error("the saved clock reading is unreadable; messages may expire later", "err", err)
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

// ReadJumps returns the wall clock jumps that older versions, which had no age clock, recorded in
// the meta database.
func ReadJumps(meta *metadb.DB) (leaps []Jump, err error) {
	err = readClock(meta, keyLeaps, &leaps)
	return leaps, err
}

// Save writes the current clock reading to the meta database. Unless always is set, it does so only
// if the offset between the age clock and the wall clock has changed.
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
		return fmt.Errorf("saving the clock reading: %w", err)
	}
	a.Dirty = false
	return nil
}

// Now returns the wall time, with a monotonic reading.
func (c *Clock) Now() time.Time { return c.read() }

// Aged returns the age clock's time at now, in Unix nanoseconds.
func (c *Clock) Aged(now time.Time) int64 {
	if c.begun.IsZero() {
		return now.UnixNano()
	}
	aged, leapt := c.ages.Now(now.UnixNano(), now.Sub(c.begun))
	if leapt != 0 {
		c.onJump()
	}
	if leapt.Abs() >= warnJump {
		c.log.Warn("the clock has been set; the jump does not count towards the age of messages", "by", leapt, "clock", now.UTC())
	}
	return aged
}

// Since returns how much time has passed on the age clock between two moments. The earlier one,
// then, is a wall clock time. The later one, aged, is an age clock time.
func (c *Clock) Since(then, aged int64) time.Duration { return c.ages.Since(then, aged) }

// Running returns the time since Start.
func (c *Clock) Running(now time.Time) time.Duration { return now.Sub(c.begun) }

// Moment returns the current time for timers and consumers. It is the wall time at which Start was
// called, plus the monotonic time that has passed since, so it never jumps.
func (c *Clock) Moment() time.Time {
	now := c.read()
	if c.begun.IsZero() {
		return now
	}
	return c.begun.Add(now.Sub(c.begun) + c.shift)
}

// Skew returns how far the wall clock is ahead of Moment. It returns 0 for differences below a
// second, because the two clocks are not read at the same instant.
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
