package completeness

import (
	"slices"
	"time"

	"petiole/internal/fleet"
)

// An export that is added while its computer is away has no watermark, and its line has not seen the computer leave.
// So it follows a guide: the computer's line in another log of the edge.

// BeforeExport is the reason of the closed time before an added export was due.
const BeforeExport = "before its export began"

// awaitsStart reports whether the computer has left before it could start an export that was added, or put back.
func (b *Log) awaitsStart(l *Line) bool {
	if l.Due == nil || l.Due.Inherited || !l.away() {
		return false
	}
	added := (!l.ran() || l.reopened()) && l.Due.Since.After(b.plan.Joined)
	left := l.Connected.IsZero() || l.Hours.Empty && !l.Seen.After(l.Due.Since.Add(applyWithin))
	return added && left
}

// findGuide returns the line that knows most about the absence of l's computer, or nil. A site with edges has none.
// Nor has an export that may have had another target, because its earlier messages are then missing here.
func (b *Log) findGuide(l *Line, logs []*Log, asked time.Time) (guide *Line) {
	if !b.awaitsStart(l) || len(b.plan.MistakenFor) > 0 {
		return nil
	}
	relinks := b.plan.Linked || l.Due.Grace && asked.Sub(l.Due.Since) <= applyWithin // a new plan restarts the link
	for _, other := range logs {
		switch o := other.Line(l.Device); {
		case o == nil || !o.away():
		case other.Intent == dropped, o.Below != nil && !o.Hours.Empty:
			return nil
		case len(o.Watermarks) == 0, o.reopened(), relinks && o.Stopped.IsZero():
		case guide == nil, o.accountedUntil().After(guide.accountedUntil()):
			guide = o
		}
	}
	return guide
}

// accountedUntil returns the end of the time that a watermark or closed hours cover.
func (l *Line) accountedUntil() time.Time { return fleet.Later(l.through(), l.Hours.Until) }

// joinHours lets a line join the rest of its guide, which may be nil.
func (b *Log) joinHours(l, guide *Line) {
	l.guide = guide
	if guide == nil {
		return
	}
	l.Seen = guide.Seen
	if l.Hours.Until.IsZero() && guide.LeftClosed() {
		l.Hours.Until, l.Hours.Over = guide.Hours.Until, guide.Hours.Over
		b.Touch(Event)
	}
}

// closeUndue closes the time before an added export was due, as far as the computer is accounted for. That time is
// not complete, because a stream at the edge may have older messages. A named stream probably has some, so it waits
// unless the timetable signs for it.
func (b *Log) closeUndue(l *Line, t *Timetable) {
	if l.guide == nil {
		return
	}
	named := slices.ContainsFunc(b.Takes, namesStream)
	signedFor := t.Calendar != nil && t.Calendar.Closes(b.Stream) || t.signsAfter(l.Due.Since)
	if !named || signedFor {
		until := fleet.Earlier(l.Due.Since, fleet.Later(l.guide.through(), l.Hours.Until))
		b.closeHours(l, Interval{Until: until}, SignOff{By: "the hub", At: l.Due.Since, Reason: BeforeExport})
	}
}
