// Package completeness says for which times all messages of an edge have reached a stream of the hub. It has no clock
// and does no I/O. The README has the rules.
package completeness

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// Name identifies a log. It belongs to the edge's name, so it outlasts each computer.
type Name struct {
	Account string `json:"account"`
	Stream  string `json:"stream"`
	Edge    string `json:"edge"`
}

// Compare orders names by account, stream and edge.
func (n Name) Compare(o Name) int {
	return cmp.Or(cmp.Compare(n.Account, o.Account), cmp.Compare(n.Stream, o.Stream), cmp.Compare(n.Edge, o.Edge))
}

// Log is the completeness log of one edge for one stream of the hub. It says for which times all of that edge's messages
// have arrived. Each computer that has stood for the edge has a [Line] in it.
//
// Invariants:
//   - Time is complete only if a watermark proves it, and the stream still has that watermark's messages.
//   - A gap stays until its messages have arrived, or a person has signed it off.
//   - The log is stored as one JSON record, so that a watermark never outruns its gap.
//
// Only the hub's tracker changes a log, through its methods. A log has no lock. Readers get a [Statement].
type Log struct {
	Name
	Began    time.Time `json:"began,omitzero"` // earlier time is unknown
	Lines    []*Line   `json:"lines"`          // one for each computer, the oldest first
	Gaps     []gap     `json:"gaps,omitempty"` // in the order in which they were found
	Closures []Closure `json:"closures,omitempty"`

	Intent intent   `json:"intent,omitempty"`
	Takes  []string `json:"takes,omitempty"`  // the subjects and streams that the plan has last sent here
	Except []string `json:"except,omitempty"` // the parts of those subjects that it has left out
	// Withdrawn has the subjects that the plan has taken away and not put back, the oldest first.
	Withdrawn []withdrawal `json:"withdrawn,omitempty"`
	// Started is when the export was first due. It is zero if that is unknown.
	Started time.Time `json:"started,omitzero"`
	// Undue is the latest time since then in which the edge did not store subjects that only became due later.
	Undue Interval `json:"undue,omitzero"`
	// Damaged is [Stream.Damaged] at the last check, or nil before the first.
	Damaged *uint64 `json:"damaged,omitempty"`
	// Drops has the times in which the edge has dropped acknowledged messages on any topic, in order. A list is never changed.
	Drops []Interval `json:"drops,omitempty"`

	epoch  uint64 // of the last check
	plan   Plan   // as last followed
	change Change
	memo   memo
	// unclosed says that the last [Timetable] had a calendar, and closed no hours for this stream.
	unclosed bool
}

// intent says what the edge's plan has last done with the export. It is empty if the edge configures that itself.
type intent string

const (
	planned intent = "planned"
	removed intent = "removed" // on purpose
	dropped intent = "dropped" // perhaps by mistake
)

// Change says how soon a log must be saved.
type Change int

// The kinds of change.
const (
	Unchanged Change = iota
	Progress         // losing it makes time wait, or a later gap wider
	Event            // losing it may lose a gap or a sign-off, or cause a false gap
)

// Change returns the most urgent change since [Log.Saved].
func (b *Log) Change() Change { return b.change }

// Touch records a change. Each change of a gap or a closure must be an [Event].
func (b *Log) Touch(c Change) {
	b.change = max(b.change, c)
	if c == Event {
		b.memo = memo{}
	}
}

// Saved records that the log is being saved as it is now.
func (b *Log) Saved() { b.change = Unchanged }

// Line returns the line of a computer, or nil.
func (b *Log) Line(device string) *Line {
	if i := slices.IndexFunc(b.Lines, func(l *Line) bool { return l.Device == device }); i >= 0 {
		return b.Lines[i]
	}
	return nil
}

// Admit returns the line of a computer, and begins one if necessary. joined is zero for an edge without invitation.
func (b *Log) Admit(device string, joined time.Time) *Line {
	if l := b.Line(device); l != nil {
		return l
	}
	l := &Line{Device: device, Since: b.Began}
	if n := len(b.Lines); n == 0 {
		l.Joined = Stamp(joined)
	} else {
		l.Since = b.Lines[n-1].through()
		if !joined.IsZero() { // a restored hub may have forgotten an earlier join
			l.Since = fleet.Earlier(l.Since, Stamp(joined))
		}
	}
	l.Reached = l.Since
	if n := len(b.Lines); n > 0 && !joined.IsZero() {
		l.succeed(b.Lines[n-1], b.Started)
	}
	b.makeRoom()
	b.Lines = append(b.Lines, l)
	b.Touch(Event)
	return l
}

// maxLines bounds the computers of a log. Without invitations, any number of them can share a name.
const maxLines = 64

// makeRoom drops the oldest line of a full log. The time for which it has answered becomes unknown.
func (b *Log) makeRoom() {
	if len(b.Lines) < maxLines {
		return
	}
	oldest := b.Lines[0]
	b.Began = fleet.Later(b.Began, oldest.Reached)
	if oldest.End == "" || oldest.End == signed {
		b.Began = fleet.Later(b.Began, b.Lines[maxLines-1].Seen)
	}
	b.Lines = slices.Delete(b.Lines, 0, 1)
}

// Plan is what the hub's registry says about an invited edge that is not revoked.
type Plan struct {
	Device  string
	Joined  time.Time
	Exports []plan.Export
	Changed time.Time     // as in [plan.Plan]
	Hash    func() string // likewise; it is slow
	Linked  bool          // the edge has a link, or had one a moment ago
	// LinkedAt reports whether the hub has seen that the edge had a link at a recent time.
	LinkedAt func(time.Time) bool
	// Doubted says that a change which nobody has confirmed has taken messages from the log's stream.
	// DivertedTo has the streams to which it sends them.
	Doubted    bool
	DivertedTo []string
	// MistakenFor has the streams to which such a change has sent what other edges send here.
	MistakenFor []string
}

// Follow takes the edge's present plan.
func (b *Log) Follow(now time.Time, p *Plan) {
	var here, except []string
	for i := range p.Exports {
		if x := &p.Exports[i]; x.Fills(b.Stream) {
			here, except = appendSources(here, x), append(except, x.Except...)
		}
	}
	moved := func(source string) bool { return b.otherTargets(p, source) > b.otherTargets(&b.plan, source) }
	next := b.Intent
	switch {
	case len(here) > 0:
		next = planned
	case b.Intent != planned:
	case p.Doubted, slices.ContainsFunc(b.Takes, moved):
		next = dropped
	default:
		next = removed
	}
	added := b.added(here, except)
	withdrawn := b.withdrawnSince(added)
	if next != b.Intent || !slices.Equal(here, b.Takes) || !slices.Equal(except, b.Except) {
		b.noteWithdrawn(p.changedAt(now), here, except)
		b.Intent, b.Takes, b.Except = next, here, except
		b.Touch(Event)
	}
	b.plan = *p

	switch n := len(b.Lines); {
	case b.Intent == planned:
		l := b.Admit(p.Device, p.Joined)
		if l.End != "" {
			b.reopen(Stamp(now), l)
		}
		if len(added) > 0 {
			b.expect(Stamp(now), l)
			l.putBack(withdrawn)
		}
	case n > 0 && b.Lines[n-1].End != unexported: // a successor is expected to go on
		b.Admit(p.Device, p.Joined)
	}
}

// otherTargets counts the streams beside the log's to which a plan sends a source. With raw_to a source has two targets.
func (b *Log) otherTargets(p *Plan, source string) (n int) {
	for _, x := range plan.WithUnreduced(p.Exports) {
		if x.To != b.Stream && slices.Contains(appendSources(nil, &x), source) {
			n++
		}
	}
	return n
}

// streamSource precedes the name of a stream in [Log.Takes].
const streamSource = "stream "

func appendSources(list []string, x *plan.Export) []string {
	if x.Stream != "" {
		return append(list, streamSource+x.Stream)
	}
	return append(list, x.Subjects...)
}

// Empty reports whether the log may be deleted: its export has ended before any computer ran it.
func (b *Log) Empty() bool {
	return b.Intent != planned && len(b.Gaps)+len(b.Closures) == 0 &&
		!slices.ContainsFunc(b.Lines, func(l *Line) bool { return l.End != unexported || l.ran() })
}

// Close adds a closure. It ends the lines of old computers whose time it accepts.
func (b *Log) Close(c Closure) {
	for _, l := range b.Lines {
		switch waits := c.Waiting && l.End == "" && c.endsAfter(l.through()); {
		case l.Doubt != nil && c.accepts(&l.Doubt.Finding) && c.Overlaps(l.Doubt.Interval):
			l.sign(c.SignOff, l.Doubt.Cause)
		case waits && l.Doubt == nil && !l.Out.IsZero() && !l.link.online:
			l.sign(c.SignOff, Returned)
		case waits && b.Intent == "" && l.link.lacksExport:
			l.sign(c.SignOff, ExportEnded)
			l.End = unexported
		}
	}
	b.Closures = append(b.Closures, c)
	b.bound()
	b.Touch(Event)
}

// Acknowledge ends the alarms of the gaps. They stay open.
func (b *Log) Acknowledge() {
	for _, g := range b.openGaps() {
		if !g.Acked {
			g.Acked = true
			b.Touch(Event)
		}
	}
}
