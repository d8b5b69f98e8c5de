package completeness

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/fleet"
)

// Line is one computer's part of a log.
//
// After [Log.Judge] it is in one of these states:
//
//	state       End                      Out   Doubt  its time after the last watermark
//	current     ""                       zero  nil    waits
//	leaving     ""                       set   nil    waits: it is linked, is collected, or has returned
//	doubted     ""                       set   set    is a gap, and then waits
//	ended       final report, signed, moved  set   nil    ends at Reached, or with Signed
//	unexported  unexported               any   nil    likewise
//
// Two fields are independent of the state. Lack begins only in the last three states, and the next watermark ends it.
// Mute makes waiting time unknown.
//
// Invariants:
//   - The watermarks ascend, and through() <= Reached.
//   - Signed != nil if End == signed, and Signed == nil if End == "".
//   - Doubt and Lack are in the state [Gap], and Lack has a count. A filled one moves to [Log.Gaps].
type Line struct {
	Device string    `json:"device"`
	Since  time.Time `json:"since,omitzero"`  // it answers for the time from here
	Joined time.Time `json:"joined,omitzero"` // set in a log's first line

	// Watermarks has the first watermark of each recent day, and the newest.
	Watermarks []watermark `json:"marks,omitempty"`
	// Reached is the latest time for which the computer has answered. Watermarks fall behind it if the stream goes back.
	Reached time.Time `json:"reached,omitzero"`
	Proven  time.Time `json:"proven,omitzero"` // later watermarks are assumed
	Mute    bool      `json:"mute,omitempty"`  // the edge has never reported a ledger
	ledgerFigures

	Connected time.Time `json:"connected,omitzero"` // the start of its latest link
	Seen      time.Time `json:"seen,omitzero"`
	// Stopped is the time of its last report, if that link has ended by a clean stop with nothing left.
	Stopped time.Time `json:"stopped,omitzero"`
	// Out and Invited are those of its first [Standing] with an Out.
	Out     time.Time `json:"out,omitzero"`
	Invited time.Time `json:"invited,omitzero"`

	End      end       `json:"end,omitempty"`
	Signed   *Period   `json:"signed,omitempty"`  // the time from its last watermark to the sign-off that has ended it
	Returned time.Time `json:"returned,omitzero"` // when it was last reopened

	// Doubt is the gap of a computer that is out without a final report or a link.
	Doubt *gap `json:"doubt,omitempty"`
	// Lack is the gap of messages that the stream has lost, and that the computer will not notice.
	Lack *gap `json:"lack,omitempty"`
	// Due is nil unless the computer has yet to start an export of its plan.
	Due *due `json:"due,omitempty"`
	// Declined is the time of a change of plan that the computer has declined so far, or zero.
	Declined time.Time `json:"declined,omitzero"`
	// Withdrawn is when the plan had taken away subjects that it has put back. It is zero once they are audited.
	Withdrawn time.Time `json:"withdrawn,omitzero"`
	// Below is nil unless the computer is a site that has answered.
	Below *below      `json:"below,omitempty"`
	Hours closedHours `json:"rest,omitzero"`

	link      link
	reported  time.Time // its last whole report
	collected bool      // as in its last [Standing]
	guide     *Line     // see added.go; set by each [CloseHours]
}

// end says why a line has ended.
type end string

const (
	finalReport end = "farewell"
	signed      end = "signed"
	moved       end = "moved" // its store has delivered under another name
	unexported  end = "unexported"
)

// watermark ties an answer to a place in the stream: the messages up to Through are among those up to Seq.
type watermark struct {
	Through time.Time `json:"t"`
	Epoch   uint64    `json:"e,omitempty"`
	Seq     uint64    `json:"s,omitempty"`
}

const (
	day = 24 * time.Hour
	// keptDays is how many daily marks a line keeps. A stream that goes back further takes all of its time along.
	keptDays = 31
	// relinkGrace is how long a collected computer may lack a link without a gap. Its new plan restarts the link.
	relinkGrace = 30 * time.Second
	// swapWithin is how long before its successor's join a computer may give its final report.
	swapWithin = time.Hour
)

// through returns the time up to which the stream has the computer's messages, apart from gaps.
func (l *Line) through() time.Time {
	if n := len(l.Watermarks); n > 0 {
		return l.Watermarks[n-1].Through
	}
	return l.Since
}

// Awaits reports whether the line needs a watermark for a time.
func (l *Line) Awaits(t time.Time) bool { return l.End == "" && l.through().Before(t) }

// over reports whether no further answer is expected.
func (l *Line) over() bool { return l.End != "" || l.Doubt != nil }

func (l *Line) reopened() bool { return l.End == "" && l.through().Before(l.Returned) }

func (l *Line) gaps() (list []*gap) {
	for _, g := range [...]*gap{l.Doubt, l.Lack} {
		if g != nil {
			list = append(list, g)
		}
	}
	return list
}

func (l *Line) addWatermark(m watermark) {
	dayOf := func(i int) time.Time { return l.Watermarks[i].Through.Truncate(day) }
	if n := len(l.Watermarks); n > 1 && dayOf(n-1).Equal(dayOf(n-2)) {
		l.Watermarks = l.Watermarks[:n-1]
	}
	l.Watermarks = append(slices.Delete(l.Watermarks, 0, max(len(l.Watermarks)-keptDays, 0)), m)
	l.Reached = fleet.Later(l.Reached, m.Through)
}

// rewind takes back the watermarks after a time, and the answers to questions before now.
func (l *Line) rewind(now, to time.Time) {
	if i := slices.IndexFunc(l.Watermarks, func(m watermark) bool { return !m.Through.Before(to) }); i >= 0 {
		l.Watermarks = l.Watermarks[:i+1]
		l.Watermarks[i].Through = to
	}
	if l.End == "" {
		l.Reached = l.through()
	}
	l.link.void, l.link.answer = now, answer{}
}

func (l *Line) sign(s SignOff, cause Cause) {
	until := fleet.Later(s.At, l.Reached.Add(time.Microsecond))
	l.Signed = &Period{Interval: Interval{l.Reached, until}, State: Closed, Cause: cause, SignOff: s, Reopens: l.reopened()}
	l.End, l.Doubt = signed, nil
}

func (b *Log) finish(l *Line, how end, at time.Time) {
	b.fill(&l.Doubt)
	l.End, l.Reached = how, fleet.Later(l.Reached, at)
	l.Due = nil
	b.Touch(Event)
}

// reopen makes an ended line wait again. A sign-off still covers its time, until watermarks prove that.
func (b *Log) reopen(now time.Time, l *Line) {
	if s := l.Signed; s != nil {
		b.Closures = append(b.Closures, Closure{Interval: s.Interval, SignOff: s.SignOff, Waiting: true})
		b.add(gap{Interval: s.Interval, State: Complete, Cause: s.Cause, Device: l.Device})
	}
	l.End, l.Signed, l.Stopped, l.Returned = "", nil, time.Time{}, now
	b.Touch(Event)
}

// Standing is what the hub knows about a computer apart from its link.
type Standing struct {
	// Out is when it was replaced, revoked or forgotten, or zero. Cause says which.
	Out   time.Time
	Cause Cause
	// Invited is when the successor that has replaced it was invited.
	Invited time.Time
	// Collected says that it may deliver although it is out. Watched is since when the hub could have seen its link.
	Collected bool
	Watched   time.Time
	Dialed    time.Time // its latest refused dial
	Excused   bool      // its gap needs no alarm: it is forgotten, or has joined another cluster
	Departed  bool      // it has joined another cluster
	// SignOff accepts its time up to Out, if it has left empty before that sign-off.
	SignOff SignOff
	// Others has the logs of the same stream in which it has a line under another name or account.
	Others []*Log
}

// Judge ends, doubts or reopens a line, by the standing of its computer.
//
// For example, a shop's old computer gives a watermark for 09:00. Its successor is invited at 09:05, and joins at 09:30,
// which is the standing's Out. The time after 09:00 then depends on the old computer:
//
//	it stops cleanly at 09:20, with nothing left   the line ends by a final report, and has no gap
//	it is still linked at 09:30                    the line waits for further watermarks
//	it loses power at 09:10                        the line is doubted: 09:00 to 09:30 is a gap
//	it has a final report, but dials at 10:00          the line is reopened, because it may have taken messages since
//
// If the successor joined only at 11:00, the stop at 09:20 would be too early for a final report, and leave a gap.
func (b *Log) Judge(now time.Time, l *Line, s *Standing) {
	if s.Departed {
		b.noteLeft(l)
	}
	now, l.collected = Stamp(now), s.Collected
	if l.Out.IsZero() != s.Out.IsZero() {
		l.Out, l.Invited = Stamp(s.Out), Stamp(s.Invited)
		b.Touch(Event)
	}
	ended := l.Reached
	if l.Signed != nil {
		ended = l.Signed.At
	}
	switch {
	case l.End == unexported:
	case l.End != "":
		if l.Out.IsZero() || s.Dialed.After(ended) {
			b.reopen(now, l)
		}
	case l.Out.IsZero(), l.link.online:
		b.fill(&l.Doubt)
	case l.stoppedForGood(s):
		b.finish(l, finalReport, l.Stopped)
	case l.signedOff(s):
		l.sign(s.SignOff, s.Cause)
		l.Signed.Until = fleet.Later(l.Signed.Until, Stamp(s.Out))
		l.Signed.Missing = new(uint64(0)) // it has left empty, and the sign-off says that it has taken nothing since
		b.Touch(Event)
	case l.Returned.After(l.Out) && l.reopened(): // it waits for a collection or a sign-off
	case !s.Dialed.After(l.Out) && slices.ContainsFunc(s.Others, l.deliveredIn):
		l.Proven = now
		b.finish(l, moved, now)
	case l.Doubt == nil && s.Collected && now.Sub(fleet.Later(l.Seen, s.Watched)) < relinkGrace:
	default:
		b.doubt(now, l, s)
	}
}

// stoppedForGood reports whether the computer's clean stop is a final report. After an earlier stop it may have started
// again, and sold offline.
func (l *Line) stoppedForGood(s *Standing) bool {
	earliest := fleet.Later(cmp.Or(l.Invited, l.Out), l.Out.Add(-swapWithin))
	return !l.Stopped.Before(earliest) && !s.Dialed.After(l.Stopped)
}

// leftEmpty reports whether the computer's last link has ended in an ordinary way, and with nothing left.
func (l *Line) leftEmpty() bool { return !l.Stopped.IsZero() || l.LeftClosed() }

// signedOff reports whether a sign-off in advance still holds. Any later sign of life voids it.
func (l *Line) signedOff(s *Standing) bool {
	return l.leftEmpty() && s.SignOff.At.After(l.Seen) && !s.Dialed.After(l.Seen)
}

// MaySignOff reports whether [Standing.SignOff] would spare a computer its gap, or it can have none.
func (b *Log) MaySignOff(device string) bool {
	l := b.Line(device)
	return l == nil || l.End != "" || l.leftEmpty()
}

// FinalReportAfter reports whether the computer has stopped for good after a time.
func (l *Line) FinalReportAfter(t time.Time) bool { return l.End == finalReport && l.Stopped.After(t) }

// deliveredIn reports whether the computer has delivered all of its backlog under the name of another log.
func (l *Line) deliveredIn(other *Log) bool {
	there := other.Line(l.Device)
	return len(there.Watermarks) > 0 && there.through().After(l.Out) && l.ledgerFigures.sameLosses(&there.ledgerFigures)
}

// doubt opens or extends the gap of a computer that has left no final report.
func (b *Log) doubt(now time.Time, l *Line, s *Standing) {
	lastAlive := fleet.Later(l.Seen, Stamp(s.Dialed))
	until := fleet.Later(fleet.Later(l.Out, lastAlive), l.Reached.Add(time.Microsecond))
	if l.Doubt == nil {
		l.Doubt = new(b.newGap(now, l, s.Cause, nil))
		l.Doubt.Interval = Interval{l.Reached, until}
	}
	if until.After(l.Doubt.Until) || s.Excused && !l.Doubt.Acked {
		l.Doubt.Until, l.Doubt.Acked = fleet.Later(until, l.Doubt.Until), l.Doubt.Acked || s.Excused
		b.Touch(Event)
	}
}
