package completeness

import (
	"cmp"
	"maps"
	"time"

	"petiole/internal/fleet"
)

// ledgerFigures has the last figures of a computer's ledgers. A log uses only their changes.
//
// Losses is nil until the computer first reports the export, and never again. Each loss in it has had its gap, or
// precedes the line. The stream owes the computer Stored - Foreign messages. Stored follows each report, and Foreign
// and Held follow the watermarks, so Foreign may exceed Stored in between.
type ledgerFigures struct {
	Losses   map[string]losses `json:"losses,omitempty"` // by [fleet.Export.Key]
	Mistimed time.Time         `json:"mistimed,omitzero"`
	Misses   []fleet.Miss      `json:"misses,omitempty"` // as last reported
	// Elsewhere has what other exports of the same subjects have stored, by their keys.
	Elsewhere map[string]uint64 `json:"elsewhere,omitempty"`

	Stored uint64 `json:"stored,omitempty"`
	// Foreign is the part of Stored that the stream has not counted for this computer, as after a change of hub.
	Foreign uint64 `json:"foreign,omitempty"`
	Held    uint64 `json:"held,omitempty"` // what the stream has counted at the newest watermark

	drift drift
}

// maxLedgers is the most exports that a link carries. A line that has seen more starts again, and so finds old
// losses once more.
const maxLedgers = 512

// losses is what one ledger says about lost messages.
type losses struct {
	Epoch     uint32           `json:"epoch"`
	Counts    map[Cause]uint64 `json:"counts,omitempty"`
	Reused    uint64           `json:"reused,omitempty"`
	Uncounted time.Time        `json:"uncounted,omitzero"`
	Unknown   bool             `json:"unknown,omitempty"` // a count is only a lower bound
	// Left says that the computer has since joined another region.
	Left bool `json:"left,omitempty"`
}

// ran reports whether the computer has ever reported the export.
func (t *ledgerFigures) ran() bool { return t.Losses != nil }

func (t *ledgerFigures) sameLosses(o *ledgerFigures) bool {
	return maps.EqualFunc(t.Losses, o.Losses, losses.equal)
}

func (a losses) equal(b losses) bool {
	sameDoubts := a.Unknown == b.Unknown && a.Uncounted.Equal(b.Uncounted)
	return a.Epoch == b.Epoch && a.Reused == b.Reused && sameDoubts && maps.Equal(a.Counts, b.Counts)
}

// lossesOf returns a ledger's losses. Unless before is zero, it takes only those that precede it.
func lossesOf(x *fleet.Export, before time.Time) losses {
	s := losses{Epoch: x.Epoch}
	takes := func(t time.Time) bool { return before.IsZero() || t.Before(fleet.Second(before)) }
	for cause := range x.Ledger.Lost {
		n := &x.Ledger.Lost[cause]
		s.Unknown = s.Unknown || n.Unknown
		if n.Msgs > 0 && takes(n.Last) {
			if s.Counts == nil {
				s.Counts = map[Cause]uint64{}
			}
			s.Counts[causeOf(fleet.Cause(cause))] = n.Msgs
		}
	}
	if n := &x.Ledger.Reused; takes(n.Last) {
		s.Reused = n.Msgs
	}
	if takes(x.Uncounted) {
		s.Uncounted = x.Uncounted
	}
	return s
}

// Adopt takes the hub's record of a computer, and of one of its exports, from before the log began.
func (b *Log) Adopt(e *fleet.Edge, x *fleet.Export) {
	l := b.Admit(e.ID, time.Time{})
	l.Seen, l.Mute = Stamp(e.Seen), !e.KnowsRules
	if b.stoppedEmpty(e) { // it may be a final report
		l.Stopped = l.Seen
	}
	if l.Losses == nil {
		l.Losses = map[string]losses{}
	}
	if x.Key != "" && x.Ledger != nil {
		s := lossesOf(x, time.Time{})
		s.Uncounted = cmp.Or(s.Uncounted, x.Occurred)
		s.Unknown = true // the hub's record does not tell whose doubt it shows
		l.Losses[x.Key] = s
	}
}

// count opens and shrinks gaps by the changes in the computer's ledgers.
func (b *Log) count(now time.Time, l *Line, e *fleet.Edge, rows []*fleet.Export) {
	l.watchClock(now, e, rows)
	b.noteDrops(now, l, e)
	var stored uint64
	for _, x := range rows {
		if x.Ledger == nil {
			continue
		}
		if !x.Raw() {
			stored += x.Ledger.Stored - min(x.Ledger.Stored, x.Ledger.PossibleDuplicates.Msgs)
		}
		if len(l.Watermarks) == 0 && !x.Oldest.IsZero() && x.Oldest.Before(l.Since) && l != b.Lines[0] {
			l.Since, l.Reached = Stamp(x.Oldest), Stamp(x.Oldest)
		}
		if x.Key != "" && !x.Provisional {
			b.compare(now, l, x)
		}
		if x.Watermark.Mistimed.After(l.Mistimed) {
			l.Mistimed = x.Watermark.Mistimed
			if !l.drift.keepsDay() {
				b.suspect(now, l, Clock, new(uint64(0)))
			}
		}
	}
	if l.Stored == 0 && len(l.Watermarks) == 0 { // the first watermark will tell
		l.Foreign = stored
	}
	l.Stored = stored
}

// noteLeft marks the ledgers of a computer that has joined another region.
func (b *Log) noteLeft(l *Line) {
	for key, was := range l.Losses {
		if !was.Left {
			was.Left = true
			l.Losses[key] = was
			b.Touch(Event)
		}
	}
}

// compare handles the changes of one ledger.
func (b *Log) compare(now time.Time, l *Line, x *fleet.Export) {
	was, known := l.Losses[x.Key]
	if !known {
		was = b.inherited(l, x)
	}
	is := lossesOf(x, time.Time{})
	if known && !was.Left && is.equal(was) {
		return
	}
	if l.Losses == nil || !known && len(l.Losses) >= maxLedgers {
		l.Losses = map[string]losses{}
	}
	l.Losses[x.Key] = is
	b.Touch(Event)
	if is.Epoch != was.Epoch && was.Left { // it has begun a new ledger for the other region
		was = losses{Epoch: is.Epoch}
	} else if is.Epoch != was.Epoch {
		b.suspect(now, l, causeOf(fleet.EdgeRestored), nil)
		return
	}

	// The messages of a fall may only wait again, or count under another cause. So their time needs a new watermark.
	for cause, n := range was.Counts {
		if fall := n - min(n, is.Counts[cause]); fall > 0 {
			if since, ok := b.takeBack(l.Device, cause, fall); ok {
				l.rewind(now, since)
			}
		}
	}
	for c := range fleet.Cause(fleet.NumCauses) {
		if cause := causeOf(c); is.Counts[cause] > was.Counts[cause] {
			b.add(b.newGap(now, l, cause, new(is.Counts[cause]-was.Counts[cause])))
		}
	}
	// Messages with reused IDs never arrive, so a fall of their count fills no gap.
	old := len(l.Watermarks) == 0 && x.Ledger.Reused.Last.Before(fleet.Second(b.Began)) // a stored record may lack the count
	if is.Reused > was.Reused && !old {
		b.add(b.newGap(now, l, ReusedID, new(is.Reused-was.Reused)))
	}
	recurred := !is.Uncounted.IsZero() && !is.Uncounted.Equal(was.Uncounted)
	upgraded := was.Unknown && was.Uncounted.IsZero() && is.Uncounted.Before(l.through()) // it dates an old loss
	if recurred && !upgraded || is.Unknown && !was.Unknown {
		b.suspect(now, l, Uncounted, nil)
	}
}

// inherited returns the losses that a ledger brings from its life before the line, as in a copied store. A first
// line would complete that time, so it becomes unknown.
func (b *Log) inherited(l *Line, x *fleet.Export) losses {
	began := fleet.Later(l.Since, l.Joined)
	if began.IsZero() || len(l.Watermarks) > 0 {
		return losses{Epoch: x.Epoch}
	}
	s := lossesOf(x, began)
	if l == b.Lines[0] && !s.equal(losses{Epoch: x.Epoch}) {
		b.Began, l.Since, l.Reached = began, began, began
	}
	return s
}
