// Package reduce turns readings into changes or summaries, as a rule says.
//
// The package is pure: it has no clock, disk or goroutine. A driver feeds a [Reducer], and stores
// each [Batch] whole or not at all. The results do not depend on where batches are cut, nor on when
// the driver loads the stored state again. All times are Unix nanoseconds.
package reduce

import (
	"time"

	"petiole/internal/fleet/reduce/rule"
)

const (
	// MaxKeys is the most open windows or remembered subjects of one reducer.
	MaxKeys = 10_000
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
}

// Result is a message to send: a copy of a reading, or a summary.
type Result struct {
	Subject      string
	Header, Data []byte
	Time         int64  // the reading's timestamp, or when the window closed
	Seq          uint64 // the reading, or the first one of the window
}

// Counts says what became of the readings. Each is in exactly one of the first six.
type Counts struct {
	Summarised, Open, Sent, Unchanged, Skipped, Unreadable uint64

	Late           uint64 // readings that arrived outside their window's time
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
	notNumber = "it is not a number, and the rule names no fields"
	notObject = "it is not a JSON object"
	noFields  = "it has none of the rule's fields"
	noNumber  = "none of the rule's fields holds a number"
	noTime    = "it lacks the rule's time field"
	badTime   = "its time field holds no RFC 3339 time from 1970 to 2199, and no Unix time from 1991 on"
	badKey    = "the field to group by holds an object or an array"
	fewTokens = "its subject has fewer tokens than the rule names"
	longGroup = "its subject and key have more than 256 bytes"
)

// Reducer applies a rule. It is not safe for concurrent use.
type Reducer struct {
	head
	rule     *rule.Rule
	picker   picker
	calendar calendar
	table    table
	maxKeys  int

	// What the next batch holds, besides the table's changes.
	results     []Result
	resultBytes int
	dirty       bool

	packed []*entry // the windows of the last batch, until Share

	key, text []byte // scratch space
}

// New returns a reducer that has taken no reading.
func New(r *rule.Rule) *Reducer { return Resume(r, Counts{}) }

// Resume returns a reducer that continues the counts of one whose state is damaged. The caller must
// delete that state, and report the readings of its open windows as lost.
func Resume(r *rule.Rule, c Counts) *Reducer {
	c.Open = 0
	next := &Reducer{head: head{counts: c}, table: table{byKey: map[string]*entry{}}, maxKeys: MaxKeys}
	next.SetRule(r)
	return next
}

// Rule returns the rule in force. The caller must not change it.
func (r *Reducer) Rule() *rule.Rule { return r.rule }

// Counts returns the totals, with the readings since the last batch.
func (r *Reducer) Counts() Counts { return r.counts }

// SetRule closes all windows early, and applies next from now on. To bound the size of a batch, call
// [Reducer.CloseEarly] first.
func (r *Reducer) SetRule(next *rule.Rule) {
	for r.CloseEarly() {
	}
	r.rule, r.ruleText, r.dirty = next, next.String(), true
	r.matched, r.spoilt = 0, 0
	r.picker, r.calendar = newPicker(next), calendar{every: next.Every, zone: next.Zone}
}

// MarkRestored gives all later windows new IDs. A restored stream uses sequences again, and even
// timestamps if the clock is behind. The caller must first close the windows of the backup.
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
	var reason string
	if r.rule.Changes {
		reason = r.sendIfChanged(&m)
	} else {
		reason = r.addToWindow(&m)
	}
	if reason != "" {
		r.counts.Unreadable++
		r.counts.LastUnreadable = Unreadable{m.Seq, m.Arrival, reason}
	}
}

// Skip counts a message that is not this rule's to reduce.
func (r *Reducer) Skip() {
	r.counts.Skipped++
	r.dirty = true
}

// NextDue returns when the next window closes, if one is open.
func (r *Reducer) NextDue() (int64, bool) {
	if r.rule.Changes || len(r.table.queue) == 0 {
		return 0, false
	}
	return r.table.first().due, true
}

// CloseDue closes one window if one is due, and reports whether it did. If the clock has gone far
// back, every window is due as partial. Otherwise it might stay open for years.
func (r *Reducer) CloseDue(now int64) bool {
	due, open := r.NextDue()
	switch {
	case open && due <= now:
		r.closeWindow(r.table.first(), due, false)
	case open && r.table.lastDue > now+int64(r.calendar.longest()+2*r.rule.Wait+time.Minute):
		r.closeWindow(r.table.first(), now, true)
	default:
		return false
	}
	return true
}

// CloseEarly closes the window that is due first as partial, or forgets the subject that was sent
// longest ago. It returns false if none is left.
func (r *Reducer) CloseEarly() bool {
	switch {
	case len(r.table.queue) == 0:
		return false
	case r.rule.Changes:
		r.table.remove(r.table.first())
		r.dirty = true
	default:
		r.closeWindow(r.table.first(), r.lastArrival, true)
	}
	return true
}

// insert adds e under r.key. If the table is full, another entry gives way. Among windows of one
// period that is mostly the newest, for the reason of admitEvery.
func (r *Reducer) insert(e *entry) {
	switch {
	case len(r.table.queue) < r.maxKeys:
	case r.rule.Changes || r.table.first().end < e.end || r.counts.Partial%admitEvery == 0:
		r.CloseEarly()
	default:
		r.closeWindow(r.table.newest, r.lastArrival, true)
	}
	r.serial++
	e.key, e.id, e.order = string(r.key), r.serial, r.serial
	r.table.push(e)
}

func (r *Reducer) emit(result Result) {
	r.results = append(r.results, result)
	r.resultBytes += len(result.Subject) + len(result.Header) + len(result.Data) + resultFraming
	r.dirty = true
}
