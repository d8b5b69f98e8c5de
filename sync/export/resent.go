package export

import (
	"slices"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/exportdata"
	"petiole/sync/frame"
)

// An export sends again what it cannot prove to be at the hub. The ledger counts those messages as a
// surplus if the hub may have them, so that no repeat passes the check.

// heldBetween counts the messages on the subjects only that src holds after one sequence, and through another.
func heldBetween(src Source, only []string, after, through uint64) uint64 {
	t, ok := src.(Tallier)
	if !ok || through <= after {
		return through - min(through, after)
	}
	later := selecting(only).count(t, through) // first, so that a new message cannot hide an old one
	all := selecting(only).count(t, after)
	return min(all-min(all, later), through-after)
}

// Overlap describes what a hub with a position of src has beyond the point where the export continues.
func (x *Ledger) Overlap(src Source, hub *frame.Position, d *Decision) Overlap {
	through := d.Unproven
	x.with(func(l *streamLedger) {
		if b := &x.all.backup; l.Synced && x.record.justRestored(l) && b.Restore == x.record.Restore.ID {
			through = min(through, b.Ends[l.UID]) // all later messages are new
		}
	})
	resent := heldBetween(src, d.State.Only, d.Next-1, through)
	ahead := max(hub.Through-min(hub.Through, d.Next-1), resent)
	return Overlap{Former: []exportdata.UID{src.UID()}, Msgs: min(ahead, hub.Msgs), Resent: resent, ResentThrough: through}
}

// justRestored reports whether no hub has answered for l since `storage restore`. [MarkRestored] clears Agreed.
func (r *record) justRestored(l *streamLedger) bool { return r.Restore.ID != 0 && l.Agreed.Sent == 0 }

// resentToCopy returns how many delivered messages are sent again to a stream that has no position of them,
// but may be a copy of their former target. A new export answers for the removed ones that it replaces.
func (x *Ledger) resentToCopy(l *streamLedger, hub *frame.Position, d *Decision) uint64 {
	if d.Action != Start || hub.Unclaimed == 0 {
		return 0
	}
	delivered := l.Through
	for _, r := range x.all.records {
		if former := r.find(l.src); former != nil && !l.Synced && r.retired && !plan.IsRawRow(r.To) {
			delivered = max(delivered, former.Through)
		}
	}
	return min(hub.Unclaimed, heldBetween(l.src, l.Only, d.Next-1, delivered))
}

// Replaces reports whether the stream uid had the name of the one that the export reads now.
func (x *Ledger) Replaces(uid exportdata.UID) (yes bool) {
	x.with(func(l *streamLedger) {
		yes = slices.ContainsFunc(x.record.Streams, func(o *streamLedger) bool { return o.UID == uid.String() && o.Stream == l.Stream })
	})
	return yes
}

// doubtReadings counts n readings that a rule reduces although the hub may have them or their results.
func (x *Ledger) doubtReadings(n uint64) {
	x.with(func(l *streamLedger) { x.record.doubt(l, 0, n, time.Now()) })
}

// forgotten counts the messages that a hub has from a time that this store has lost.
type forgotten struct {
	own    uint64 // under the stream's position
	others uint64 // from streams that no ledger knows
}

// noteForgotten updates l.forgotten from a hub's answer, before the ledger takes that in.
func (x *Ledger) noteForgotten(l *streamLedger, hub *frame.Position, d *Decision) {
	if d.Action == Renew {
		l.forgotten.own = hub.Through - min(hub.Through, d.Next-1+d.Doubtful)
	}
	if l.Synced {
		return
	}
	var records []*record
	for _, r := range x.all.records {
		if r.To == x.record.To {
			records = append(records, r)
		}
	}
	others := slices.DeleteFunc(slices.Clone(hub.Others), func(o frame.OtherStream) bool { // sentRaw counts these
		return slices.ContainsFunc(x.all.backup.Backlogs, func(b restoredBacklog) bool { return b.UID == o.UID.String() })
	})
	l.forgotten.others = unknownMsgs(others, records...)
}

// unknownMsgs counts the messages that the hub has from others, and that none of records accounts for.
func unknownMsgs(others []frame.OtherStream, records ...*record) (n uint64) {
	for _, o := range others {
		if !slices.ContainsFunc(records, func(r *record) bool { return r.knows(o) }) {
			n += o.Msgs
		}
	}
	for _, r := range records {
		n -= min(n, r.Rest.Stored) // from the streams that have ended
	}
	return n
}

// knows reports whether r has a ledger of the stream.
func (r *record) knows(o frame.OtherStream) bool {
	return slices.ContainsFunc(r.Streams, func(l *streamLedger) bool { return l.UID == o.UID.String() })
}

// doubtResults counts up to n results of the rule as possible repeats of those that the store has forgotten.
func (x *Ledger) doubtResults(n uint64) {
	x.all.mu.Lock()
	defer x.all.mu.Unlock()
	r, now := x.resultsRecord(), time.Now()
	for _, l := range r.Streams {
		own := min(n, l.forgotten.own)
		r.Rest.PossibleDuplicates.Add(own, now)
		r.storedBefore(min(n-own, l.forgotten.others), now)
		l.forgotten = forgotten{}
	}
}

// storedBefore counts n messages that the hub may have beside those of the export's streams, and gets again.
func (r *record) storedBefore(n uint64, now time.Time) {
	r.Rest.Stored += n
	r.Rest.PossibleDuplicates.Add(n, now)
}
