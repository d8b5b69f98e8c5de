// Package reduce turns readings into changes or summaries, as a rule says.
//
// The package is pure: it has no clock, disk or goroutine. A driver feeds a [Reducer], and stores
// each [Batch] whole or not at all. The results do not depend on where batches are cut, nor on when
// the driver loads the stored state again. All times are Unix nanoseconds.
package reduce

import (
	"slices"
	"time"

	"petiole/internal/fleet/rule"
	"petiole/internal/fleet/sparkplug"
)

const (
	// MaxKeys is the most open windows of one reducer, and likewise the most last values and bases.
	MaxKeys = 10_000
	// MaxResults is the most results of one message, besides the windows that are due. Each of its tags
	// may push a window out of a full table. It also bounds one call of [Reducer.CloseDue].
	MaxResults = MaxTags + 1
	// TickLag is how far a driver's timer stays behind the clock. A reading that already has its
	// timestamp can then still reach its window.
	TickLag = 2 * time.Second

	maxGroup = 256 // bytes of a summary's subject and key together
)

// Reading is a stored message. A reducer retains none of its memory.
type Reading struct {
	Stream       [16]byte // identifies its stream, and the export that reads it
	Seq          uint64
	Time         int64 // the stream's timestamp
	Arrival      int64 // see [Reducer.Arrival]
	Subject      string
	Header, Data []byte
	Control      bool // it is an order to the server, which a rule of both kinds must not summarise

	birth bool // of Sparkplug
}

// Result is a message to send: a copy of a reading, its changed tags, or a summary.
type Result struct {
	Subject      string
	Header, Data []byte
	Time         int64  // the reading's timestamp, or when the window closed
	Seq          uint64 // the reading, or the first one of the window
}

// Counts says what became of the messages. Each is in exactly one of the first six.
type Counts struct {
	Summarised, Open, Sent, Unchanged, Skipped, Unreadable uint64

	Late           uint64 // messages with a reading that arrived outside its window's time
	Partial        uint64 // summaries that closed early
	Untracked      uint64 // changes that were sent without a comparison, because the table was full
	LastUnreadable Unreadable
}

// Reduced returns the number of readings taken.
func (c Counts) Reduced() uint64 {
	return c.Summarised + c.Open + c.Sent + c.Unchanged + c.Skipped + c.Unreadable
}

// Unreadable describes a reading that a rule could not use.
type Unreadable struct {
	Seq    uint64
	Time   int64  // its arrival
	Reason string // a fixed phrase, because a reading's content must not leave the edge
}

const (
	notNumber  = "it is not a number, and the rule names no fields"
	notObject  = "it is not a JSON object"
	noFields   = rule.NoFields
	noNumber   = "none of the rule's fields holds a number"
	noTime     = "it lacks the rule's time field"
	badTime    = "its time field holds no RFC 3339 time from 1970 to 2199, and no Unix time from 1991 on"
	badKey     = "the field to group by holds an object or an array"
	fewTokens  = "its subject has fewer tokens than the rule names"
	longGroup  = "its subject and key have more than 256 bytes"
	brokenJSON = "its JSON is broken"
	manyTags   = "it has more than 10,000 tags"
	badName    = "the name of one of its tags is an object or an array, or has more than 256 bytes"
)

// Reducer applies a rule. It is not safe for concurrent use.
type Reducer struct {
	head
	rule     *rule.Rule
	picker   picker
	calendar calendar
	bands    []rule.Band // one for each field

	windows, lasts, counters table
	births                   birthTable
	maxKeys                  int // of each table
	swap                     Swap

	// These only find mistakes, and are not stored.
	mixtures mixtures
	unseen   map[string]bool // see UnseenTags
	watcher  watcher

	// What the next batch holds, besides the tables' changes.
	results     []Result
	resultBytes int
	doubts      Doubts
	orphans     []Change // see LoadExtras
	dirty       bool

	packed  []*entry // the windows of the last batch, until Share
	emptied int      // how far emptyWindow has come in the queue

	// Scratch space.
	key, text, changes []byte
	tags               []tag
	decoder            sparkplug.Reader
}

// New returns a reducer that has taken no reading.
func New(r *rule.Rule) *Reducer { return Resume(r, Counts{}) }

// Resume returns a reducer that continues the counts of one whose state is damaged. The caller must
// delete that state, and report the readings of its open windows as lost.
func Resume(r *rule.Rule, c Counts) *Reducer {
	c.Open = 0
	next := &Reducer{counts: c, maxKeys: MaxKeys}
	for kind, t := range next.tables() {
		t.kind, t.byKey = entryKind(kind), map[string]*entry{}
	}
	next.SetRule(r)
	return next
}

// Rule returns the rule in force. The caller must not change it.
func (r *Reducer) Rule() *rule.Rule { return r.rule }

// Counts returns the totals, with the readings since the last batch.
func (r *Reducer) Counts() Counts { return r.counts }

// PrepareEdit is [Reducer.CloseEarly] before a change to the rule next. If that keeps held values, their
// windows stay open, and have nothing else. Bases stay if they keep their meaning.
func (r *Reducer) PrepareEdit(next *rule.Rule) bool {
	if r.rule == nil {
		return false
	}
	if r.Windows() > 0 && r.rule.KeptHolds(next) == nil {
		return r.CloseEarly()
	}
	return r.emptyWindow() || r.ForgetLast() || r.rule.KeptCounters(next) == nil && r.forget(&r.counters) ||
		next.Read != rule.Sparkplug && r.DropBirth()
}

// SetRule closes all windows early, and applies next from now on. Values go on holding if they keep their
// meaning. To bound the size of a batch, call [Reducer.PrepareEdit] first.
func (r *Reducer) SetRule(next *rule.Rule) {
	for r.emptied = 0; r.PrepareEdit(next); {
	}
	if r.isFull(&r.counters) { // an edit is the way to get rid of former counters
		for r.forget(&r.counters) {
		}
	}
	former, holding := r.rule, make([]*entry, r.Windows())
	for i := range holding {
		holding[i] = r.windows.first()
		r.windows.remove(holding[i])
		r.unpack(holding[i])
	}
	r.emptied = 0
	r.rule, r.ruleText, r.dirty = next, storedRule(next), true
	r.matched, r.spoilt = 0, 0
	r.mixtures, r.unseen = newMixtures(), map[string]bool{}
	if next.Read.HasTags() {
		for _, name := range next.Deadband.Names() {
			r.unseen[name] = true
		}
	}
	r.picker, r.calendar = newPicker(next), calendar{every: next.Every, shifts: next.Shifts, zone: next.Zone}
	r.decoder = sparkplug.Reader{Good: next.Qualities()}
	r.bands = slices.Repeat([]rule.Band{next.Deadband.Default}, r.width())
	for i, path := range next.Fields {
		r.bands[i] = next.Deadband.For([]byte(path.Name()))
	}
	for _, t := range r.tables() {
		t.maxValue, t.maxLeaps = r.maxValue(t.kind), r.width()*maxLeap
	}
	if r.takesHistory() {
		r.counters.maxLeaps += 1 + maxOutages*maxEncodedOutage
	}
	for _, e := range holding {
		r.resumeHolds(e, former)
	}
	r.moveBases(former)
}

// MarkRestored gives all later windows new IDs. A restored stream uses sequences again, and even
// timestamps if the clock is behind. The caller must first close the windows of the backup.
// The reducer ignores earlier certificates from then on.
func (r *Reducer) MarkRestored(now int64) {
	r.restored, r.dirty = max(now, r.restored+1), true
}

// Arrival returns when the next reading arrived. That is its timestamp, unless the clock was set
// back: a stream's timestamps then stand still until the clock has caught up. thisRun says that the
// reading was stored after the program started.
func (r *Reducer) Arrival(stamp, now int64, thisRun bool) int64 {
	switch {
	case thisRun && stamp > now:
		return now
	case stamp == r.lastStamp:
		return r.lastArrival
	case stamp > now && r.lastArrival < r.lastStamp && time.Duration(stamp-r.lastStamp).Abs() < time.Second:
		return r.lastArrival // timestamps that stand still gain a fraction of a millisecond now and then
	}
	return stamp
}

// Add closes the windows that are due at the reading's arrival, and takes the reading. To bound the
// size of a batch, call [Reducer.CloseDue] first.
func (r *Reducer) Add(m Reading) {
	for r.CloseDue(m.Arrival) {
	}
	r.lastStamp, r.lastArrival, r.dirty = m.Time, m.Arrival, true
	if since := m.Arrival - r.spoiltAt; max(since, -since) >= int64(rule.Day) {
		r.spoilt = 0
	}
	var out outcome
	switch {
	case r.rule.Read == rule.Sparkplug:
		r.addSparkplug(&m, &out)
	case r.rule.Read.HasTags():
		r.addTags(&m, &out)
	case r.rule.Read == rule.JSON:
		r.addJSON(&m, &out)
	case r.rule.Changes:
		r.compareStrictly(&m, &out)
	default:
		r.summariseStrictly(&m, &out)
	}
	r.count(&m, &out)
	r.watcher.report(&m)
}

// Skip counts a message that is not this rule's to reduce.
func (r *Reducer) Skip() {
	r.counts.Skipped++
	r.dirty = true
}

// NextDue returns when the next window closes or a disputed death counts, if either waits.
func (r *Reducer) NextDue() (int64, bool) {
	death, disputed := r.births.nextDeath()
	switch {
	case r.Windows() == 0:
		return death, disputed
	case disputed:
		return min(death, r.windows.first().due), true
	}
	return r.windows.first().due, true
}

// CloseDue closes one window or ends one Sparkplug node if that is due, and reports whether it did. If the clock has
// gone far back, every window is due as partial. Otherwise it might stay open for years.
func (r *Reducer) CloseDue(now int64) bool {
	if r.confirmDeath(now) {
		return true
	}
	if r.Windows() == 0 {
		return false
	}
	switch due := r.windows.first().due; {
	case due <= now:
		r.closeWindow(r.windows.first(), due, false)
	case r.windows.lastDue > now+int64(r.longestOpen()+time.Minute):
		r.windows.first().editFlaws().clockBack = true
		r.closeWindow(r.windows.first(), now, true)
	default:
		return false
	}
	return true
}

// CloseEarly closes the window that is due first as partial, or else forgets the last values or the
// bases of one key. It returns false if nothing is left.
func (r *Reducer) CloseEarly() bool {
	if r.Windows() == 0 {
		return r.ForgetLast() || r.forget(&r.counters)
	}
	r.closeWindow(r.windows.first(), r.lastArrival, true)
	return true
}

// ForgetLast forgets the last values that were sent longest ago. It returns false if none are left.
func (r *Reducer) ForgetLast() bool { return r.forget(&r.lasts) }

func (r *Reducer) forget(t *table) bool {
	if len(t.queue) == 0 {
		return false
	}
	t.remove(t.first())
	r.dirty = true
	return true
}

// Windows returns the number of open windows.
func (r *Reducer) Windows() int { return len(r.windows.queue) }

// Keys returns the number of open windows, last values, bases and births.
func (r *Reducer) Keys() int {
	return r.Windows() + len(r.lasts.queue) + len(r.counters.queue) + len(r.births.queue)
}

func (r *Reducer) tables() [4]*table {
	return [...]*table{windowEntry: &r.windows, lastEntry: &r.lasts, counterEntry: &r.counters, birthEntry: &r.births.table}
}

func (r *Reducer) isFull(t *table) bool { return len(t.queue) >= r.maxKeys }

// insert adds e under r.key to a table that has room.
func (r *Reducer) insert(t *table, e *entry) {
	r.serial++
	e.key, e.id, e.order = string(r.key), r.serial, r.serial
	t.push(e)
}

func (r *Reducer) emit(result Result) {
	r.results = append(r.results, result)
	r.resultBytes += len(result.Subject) + len(result.Header) + len(result.Data) + resultFraming
	r.dirty = true
}
