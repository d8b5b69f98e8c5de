package export

import (
	"time"

	"petiole/internal/fleet"
)

// A message that is removed while no hub is connected may have been in flight. Its loss stays in
// doubt until a hub says how many messages it has. That number does not say which ones, so the
// ledger also remembers where the removed messages were.

// removal describes messages that a stream has removed for one cause.
type removal struct {
	Cause fleet.Cause `json:"c,omitempty"`
	Msgs  uint64      `json:"n,omitempty"`
	Last  uint64      `json:"last,omitempty"` // none of them had a higher sequence; 0: unknown
}

// removals lists the first removals of an outage, oldest first. Later ones rarely reach messages
// that were in flight.
type removals [4]removal

// add appends r if there is room. It extends the latest entry if r continues that.
func (list *removals) add(r removal) {
	for i := range list {
		switch e := &list[i]; {
		case *e == removal{}:
			*e = r
			return
		case e.Cause == r.Cause && e.Last != 0 && e.Last+r.Msgs == r.Last:
			e.Msgs, e.Last = e.Msgs+r.Msgs, r.Last
			return
		}
	}
}

// atLeast returns how many of the messages must have had a sequence up to through.
func (r *removal) atLeast(through uint64) uint64 {
	if r.Last == 0 {
		return 0
	}
	return r.Msgs - min(r.Msgs, r.Last-min(r.Last, through))
}

// removed counts messages that the stream has removed.
func (l *streamLedger) removed(r removal, now time.Time) {
	before := l.Counts.Lost[r.Cause]
	l.lose(r.Cause, r.Msgs, now)
	if doubt := &l.Doubt.Lost[r.Cause]; !l.sending && l.Synced && r.Msgs > 0 {
		if doubt.Msgs == 0 {
			doubt.Last = before.Last // keep the time of the previous loss: resolve restores it if the hub turns out to have these messages
		}
		doubt.Msgs += l.Counts.Lost[r.Cause].Msgs - before.Msgs
		l.Removals.add(r)
	}
}

// resolve takes back up to n of the removals in Doubt, because the hub has stored n more messages
// than expected, and its position is at least through. It returns how many of the n remain
// unexplained.
//
// It first takes back the losses that the position covers for certain, then the superseded messages,
// and only then other losses. So it may count too many losses, but it hides none.
func (l *streamLedger) resolve(n, through uint64) uint64 {
	takeBack := func(c fleet.Cause, most uint64) uint64 {
		if int(c) >= fleet.NumCauses { // a later version has written the record
			return 0
		}
		doubt, lost := &l.Doubt.Lost[c], &l.Counts.Lost[c]
		k := min(n, most, doubt.Msgs, lost.Msgs)
		n, doubt.Msgs, lost.Msgs = n-k, doubt.Msgs-k, lost.Msgs-k
		if k > 0 && doubt.Msgs == 0 {
			lost.Last = doubt.Last
		}
		return k
	}
	for i := range l.Removals {
		r := &l.Removals[i]
		r.Msgs -= takeBack(r.Cause, r.atLeast(through))
	}
	k := min(n, l.Doubt.Superseded)
	n, l.Doubt.Superseded, l.Counts.Superseded = n-k, l.Doubt.Superseded-k, l.Counts.Superseded-k
	for i := range l.Removals {
		r := &l.Removals[i]
		r.Msgs -= takeBack(r.Cause, r.Msgs)
	}
	for c := range fleet.NumCauses {
		takeBack(fleet.Cause(c), n)
	}
	return n
}

// doubtful reports whether the hub may have messages that count as lost.
func (l *streamLedger) doubtful() bool { return l.Doubt.Lost.Total().Msgs > 0 }
