package completeness

import (
	"time"

	"petiole/internal/fleet"
)

// Stream describes the hub's stream. It must have been read after the links that the log has observed.
type Stream struct {
	// Epoch is the present one, or 0 if the stream does not exist. Ends has the last sequence of each epoch.
	Epoch uint64
	Ends  map[uint64]uint64
	// Since is when the caller first saw this epoch. An answer to an earlier question may concern another history.
	Since time.Time
	// Settled says that each offer to an earlier history has ended by now.
	Settled bool
	// Exchanged says that the stream has lost one part of its history since the last check, and regained another.
	Exchanged bool
	// Shares has the messages that the stream has stored of each device for which [Line.NeedsShare] held.
	Shares map[string]uint64
	// Damaged counts the messages that the hub's disk has lost, and that no edge notices.
	Damaged uint64
}

// NeedsShare reports whether the next check needs the computer's share of the stream.
func (l *Line) NeedsShare() bool {
	if l.over() {
		return !l.Mute && l.through().Before(l.Reached)
	}
	return !l.link.answer.asked.IsZero()
}

// Check drops the watermarks that the stream no longer has, and turns answers into watermarks.
func (b *Log) Check(now time.Time, s *Stream) {
	now = Stamp(now)
	for _, l := range b.Lines {
		if s.Epoch != 0 { // deleting a stream does not undo the arrival of its messages
			b.dropWatermarks(l, s)
		}
		if s.Exchanged {
			b.spreadLosses(now, l)
		}
		switch share, known := s.Shares[l.Device]; {
		case !known || !l.NeedsShare():
		case l.over():
			b.recheck(now, l, s, share)
		default:
			b.accept(now, l, s, share)
		}
	}
	if s.Epoch != 0 {
		b.checkDamage(now, s.Damaged)
	}
	b.epoch = s.Epoch
}

// dropWatermarks takes a line back to its last watermark within the stream's history.
func (b *Log) dropWatermarks(l *Line, s *Stream) {
	before, n := l.through(), len(l.Watermarks)
	for n > 0 && l.Watermarks[n-1].Seq > s.Ends[l.Watermarks[n-1].Epoch] {
		n--
	}
	if n == len(l.Watermarks) {
		return
	}
	l.Watermarks = l.Watermarks[:n]
	for i := range b.Gaps { // the edge may have reported its loss before this check
		g := &b.Gaps[i]
		ownGap := g.Device == l.Device && g.State == Gap
		counted := g.Cause != Clock && g.Cause != ExportEnded
		if ownGap && g.endsAfter(before) && counted {
			g.Since = fleet.Earlier(g.Since, l.through())
		}
	}
	b.Touch(Event)
}

// spreadLosses extends the gaps of what the hub has lost until now. A ledger shows only the balance of the messages
// that have returned and those that have gone, so the missing ones may be others than before.
func (b *Log) spreadLosses(now time.Time, l *Line) {
	for i := range b.Gaps {
		g := &b.Gaps[i]
		if g.Device == l.Device && g.State == Gap && (g.Cause == causeOf(fleet.HubDeleted) || g.Cause == causeOf(fleet.HubRestored)) {
			was := g.Interval
			*g = b.lostAtHub(now, l, g.Cause, g.Missing)
			g.Interval = g.Join(was)
		}
	}
}

// lacks returns how many of the computer's messages a stream with this share has lost. A computer with an
// accepted offer has corrected its ledger. For another, the earlier share counts too.
func (t *ledgerFigures) lacks(share uint64, offered bool) uint64 {
	owed := t.Stored - min(t.Stored, t.Foreign)
	if !offered {
		owed = max(owed, t.Held)
	}
	return owed - min(owed, share)
}

func lackCause(share uint64) Cause {
	if share == 0 {
		return causeOf(fleet.HubDeleted)
	}
	return causeOf(fleet.HubRestored)
}

// recheck decides by the share alone, for a computer that will not answer again.
func (b *Log) recheck(now time.Time, l *Line, s *Stream, share uint64) {
	switch lacks := l.lacks(share, false); {
	case lacks == 0:
		b.watermark(l, l.Reached, s, share)
		b.Touch(Event)
	case s.Epoch == 0:
	case l.Lack == nil || l.outgrowsLack(lacks):
		l.Lack = new(b.newGap(now, l, lackCause(share), &lacks))
		l.Lack.Until = l.Reached
	case lacks < *l.Lack.Missing:
		l.Lack.Missing = &lacks
		b.Touch(Event)
	}
}

// outgrowsLack reports whether l.Lack no longer has the count or the time of what the stream lacks.
func (l *Line) outgrowsLack(lacks uint64) bool {
	sameTime := !l.through().Before(l.Lack.Since) && l.Lack.Until.Equal(l.Reached)
	return lacks > *l.Lack.Missing || !sameTime
}

// accept turns the answer of a computer into a watermark, if the stream bears it out.
func (b *Log) accept(now time.Time, l *Line, s *Stream, share uint64) {
	a := l.link.answer
	lacks := l.lacks(share, a.offered)
	stale := a.asked.Before(s.Since) && !a.final || a.offered && s.Epoch == 0
	premature := s.Epoch == 0 || !s.Settled || !l.link.online
	if stale || lacks > 0 && premature {
		l.link.answer = answer{} // a linked computer repeats it
		return
	}
	if lacks > 0 && !a.offered {
		b.add(b.newGap(now, l, lackCause(share), &lacks))
	}
	if lacks > 0 || len(l.Watermarks) == 0 || share >= l.Stored {
		l.Foreign = l.Stored - min(l.Stored, share)
	}
	if len(l.Watermarks) == 0 || !l.link.online {
		b.Touch(Event)
	}
	if a.basis != nil {
		b.takeBasis(now, l, &a)
		if !a.through.After(l.through()) {
			l.Held, l.link.answer = share, answer{}
			return
		}
	}
	b.watermark(l, a.through, s, share)
}

func (b *Log) watermark(l *Line, through time.Time, s *Stream, share uint64) {
	l.addWatermark(watermark{through, s.Epoch, s.Ends[s.Epoch]})
	l.Held, l.link.answer = share, answer{}
	b.fill(&l.Lack)
	b.Touch(Progress)
}

// checkDamage gives damage at the hub a gap over all earlier time. Nobody knows whose messages it has taken.
func (b *Log) checkDamage(now time.Time, damaged uint64) {
	cause := causeOf(fleet.HubDamaged)
	switch {
	case b.Damaged == nil:
		b.Touch(Progress)
	case damaged > *b.Damaged:
		b.add(b.lostAtHub(now, &Line{Since: b.Began}, cause, new(damaged-*b.Damaged)))
	case damaged < *b.Damaged: // the stream was restored
		b.takeBack("", cause, *b.Damaged-damaged)
	default:
		return
	}
	b.Damaged = &damaged
}
