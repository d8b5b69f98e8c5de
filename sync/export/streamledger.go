package export

import (
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/sync/frame"
)

// StreamTally holds a stream's counts for one export.
type StreamTally = jetstream.ExportTally

// streamLedger is the part of a ledger that covers one instance (UID) of one stream. It does no
// I/O.
//
// It does not count removals. It compares three numbers, each durable at its source: the messages
// that the stream has accepted, those still waiting, and those that the hub has stored. The
// difference is the loss. So a crash cannot hide a loss or count it twice: the next comparison
// finds it.
type streamLedger struct {
	UID    string   `json:"uid"`
	Stream string   `json:"stream"`
	Only   []string `json:"only,omitempty"` // the subjects exported; nil: all
	balance

	src      Source      // nil until the stream is found in this run, and while it is offline
	seen     StreamTally // the counts last read from src
	sending  bool        // a hub has accepted the export
	shelved  bool        // the export sends nothing more before its next offer
	reading  bool        // a cursor is reading messages that inFlight does not count yet
	read     uint64      // while sending: the cursor's position
	looked   uint64      // the export's position at the last complete comparison with the stream; messages that have gone missing since then come after it
	inFlight uint64      // number of messages that were read for sending and are not acknowledged yet
	grew     bool        // the stream has accepted messages since [Ledger.TakeStored]
	recount  bool        // the next comparison with the stream must count its waiting messages again, even if it has removed nothing
	skipped  uint64      // damaged messages that the cursor has passed since the last comparison
	// staleKeys and deleted are the parts of seen.Keys and seen.Deleted that have explained a loss.
	staleKeys, deleted uint64
	unmarked           uint64 // StreamTally.Unmarked.Keys as last read

	forgotten forgotten // until the rule that fills the stream has counted its repeats
}

// balance holds the counters and positions of a stream ledger that are stored on disk.
type balance struct {
	Through uint64 `json:"through"` // the hub's position
	Taken   uint64 `json:"taken"`   // how many messages the stream had accepted (StreamTally.Taken) when the ledger was last compared with it
	Acked   uint64 `json:"acked"`   // number of messages that the stream accepted, including those that newer messages have since replaced
	// DroppedAt, PurgedAt, DeletedAt and KeysAt are copied from the stream's Tally at each comparison.
	// After a restart the stream replays its log and reports older removals again; these values
	// identify them as old.
	DroppedAt uint64 `json:"dropped_at,omitempty"`
	PurgedAt  uint64 `json:"purged_at,omitempty"`
	DeletedAt uint64 `json:"deleted_at,omitempty"`
	KeysAt    uint64 `json:"keys_at,omitempty"`
	// UnmarkedAt does the same for StreamTally.Unmarked.
	UnmarkedAt uint64 `json:"unmarked_at,omitempty"`
	// Counts holds all counts except Waiting, which is computed: Acked minus the stored, lost and
	// superseded messages.
	Counts fleet.Ledger `json:"counts"`
	// Doubt holds those losses in Counts that are uncertain, because the messages were removed
	// while no hub was connected. They may have been in flight, so the hub may have them.
	Doubt fleet.Ledger `json:"doubt,omitzero"`
	// Removals says where in the stream the earliest losses in Doubt were.
	Removals removals `json:"removals,omitzero"`
	// Holes says where in the stream the lost messages were.
	Holes Holes `json:"holes,omitzero"`
	// Repeats is how many messages of the export's [Repeats] have been passed. They count as superseded.
	Repeats uint64 `json:"repeats,omitempty"`
	// Doubled is how many messages the hub may store twice after the latest restore, and DoubledAfter
	// the hub's incarnation at that time.
	Doubled      uint64 `json:"doubled,omitempty"`
	DoubledAfter uint64 `json:"doubled_after,omitempty"`
	// Synced says that a hub has answered, so that Counts.Stored is known.
	Synced bool `json:"synced,omitempty"`
	// Agreed is set while Acked has grown only by accepted messages since a hub's last response.
	Agreed incarnations `json:"agreed,omitzero"`
	// Deleting says that a client's deletion of the stream is under way.
	Deleting bool `json:"deleting,omitempty"`
	// Vanished is when such a stream, or one of readings, was found deleted after a crash, in Unix seconds.
	Vanished int64 `json:"vanished,omitempty"`
	// Memory says that the stream is a memory stream.
	Memory bool `json:"memory,omitempty"`
	// Renewals counts how often the hub has revealed that the store went back without `storage restore`.
	Renewals uint64 `json:"renewals,omitempty"`
	// Done is how far the export had sent the stream when it left it.
	Done uint64 `json:"done,omitempty"`
	// Ended says that the export no longer uses the stream, or that the stream is gone.
	Ended bool `json:"ended,omitempty"`
}

// incarnations identifies a hub's response to an offer.
type incarnations struct {
	Hub  uint64 `json:"hub"`  // that of the hub's position
	Sent uint64 `json:"sent"` // that under which the edge went on
}

// precede reports whether next comes from the same hub, and no restore of the edge lies between the
// two responses.
func (a incarnations) precede(next incarnations) bool {
	sameHub := next.Hub == a.Hub || next.Hub == a.Sent
	sameGeneration := frame.Generation(next.Sent) == frame.Generation(a.Sent)
	return a.Sent != 0 && sameHub && sameGeneration
}

// hints holds facts about a stream that help to tell why messages are missing from it.
type hints struct {
	damaged  uint64 // sequences that the stream lost to damage
	replaces bool   // the stream removes messages when newer ones replace them
	bucket   bool   // the stream is a key-value or object bucket, whose clients delete by purging subjects
	limited  bool   // the stream has limits, and the number of messages that they removed is unknown
}

// waiting returns the number of accepted messages that are not stored at the hub, lost or
// superseded. It is negative if the hub has stored messages that Acked does not include yet.
func (l *streamLedger) waiting() int64 {
	return int64(l.Acked + l.Counts.PossibleDuplicates.Msgs - l.Counts.Stored - l.Counts.Lost.Total().Msgs - l.Counts.Superseded)
}

// ledger returns l.Counts with the field Waiting filled in.
func (l *streamLedger) ledger() fleet.Ledger {
	counts := l.Counts
	counts.Waiting = uint64(max(l.waiting(), 0))
	return counts
}

// after returns the last sequence that was acknowledged or read for sending. Messages after it
// still wait in the stream.
func (l *streamLedger) after() uint64 { return max(l.Through, l.read) }

// take adds the messages that the stream has accepted since the last tally. It reports whether the
// count fell instead, which means that the disk lost acknowledged records.
func (l *streamLedger) take(taken uint64) (wentBack bool) {
	wentBack = taken < l.Taken
	if wentBack {
		l.Agreed = incarnations{}
	}
	l.Acked += taken - min(taken, l.Taken)
	l.Taken, l.grew = taken, l.grew || taken > l.Taken
	return wentBack
}

// missing returns the number of accepted messages that are unaccounted for: not stored at the hub,
// not yet counted as lost, not in flight, and not among the pending ones that still wait in the
// stream.
func (l *streamLedger) missing(pending uint64) int64 { return l.waiting() - int64(l.inFlight+pending) }

// rebase sets the number of waiting messages to pending, without counting a loss.
func (l *streamLedger) rebase(pending uint64) {
	l.Acked -= uint64(l.missing(pending))
	l.Agreed = incarnations{}
}

// dropDuplicates is called when the hub has lost n messages. It assumes that the duplicates were among
// them, and returns the number of the others.
func (l *streamLedger) dropDuplicates(n uint64) uint64 {
	k := min(n, l.Counts.PossibleDuplicates.Msgs)
	l.Counts.PossibleDuplicates.Msgs -= k
	if l.Counts.PossibleDuplicates.Msgs == 0 {
		l.Counts.PossibleDuplicates = fleet.Count{}
	}
	return n - k
}

// leftOut counts n messages that the export has passed because the hub has them already.
func (l *streamLedger) leftOut(n uint64) {
	l.Repeats += n
	l.skip(n)
}

// skip ends the wait of n messages that the export does not send. A backlog that was handed over counts only
// in the ledger of its heir.
func (l *streamLedger) skip(n uint64) {
	if n > 0 && wasHandedOver(l.src) {
		l.Acked -= min(l.Acked, n)
	} else {
		l.Counts.Superseded += n
	}
}

// lose counts n messages as lost.
func (l *streamLedger) lose(cause fleet.Cause, n uint64, now time.Time) {
	l.Counts.Lost[cause].Add(n, now)
}

// compare counts the messages missing from the stream, by their likely cause. The sum is exact. If
// two causes occur between two comparisons, the split between them may not be.
func (l *streamLedger) compare(t *StreamTally, h hints, now time.Time) {
	wentBack, lost := l.take(t.Taken), l.Counts.Lost.Total().Msgs
	left := uint64(max(l.missing(t.Pending), 0))
	share := func(most uint64) uint64 {
		n := min(left, most)
		left -= n
		return n
	}
	after, first := l.looked, l.seen.Taken == 0
	removed := func(cause fleet.Cause, n, last uint64) {
		if first { // after a crash, the export may have passed these sequences without sending their messages
			last = 0
		}
		l.removed(removal{cause, n, last}, now)
	}
	if wentBack {
		l.lose(fleet.Damaged, share(left), now)
	}
	newDamage := h.damaged - min(h.damaged, l.Counts.Lost[fleet.Damaged].Msgs)
	l.lose(fleet.Damaged, share(max(l.skipped, newDamage)), now)
	if from := max(after, l.DroppedAt); t.DroppedAt > from {
		removed(fleet.Dropped, share(min(t.Dropped-l.seen.Dropped, t.DroppedAt-from)), t.DroppedAt)
	}
	if replayed := first && t.KeysAt <= l.KeysAt; !replayed && t.KeysAt > after {
		n := share(t.Keys - l.seen.Keys)
		removed(fleet.StaleKeys, n, t.KeysAt)
		l.staleKeys += n
	}
	switch {
	case t.PurgedAt > max(after, l.PurgedAt):
		removed(fleet.Deleted, left, max(t.PurgedAt, t.DeletedAt))
	case h.replaces:
		replayed := first && t.DeletedAt <= l.DeletedAt
		if !h.bucket && !replayed && t.DeletedAt > after {
			n := share(t.Deleted - l.seen.Deleted)
			removed(fleet.Deleted, n, t.DeletedAt)
			l.deleted += n
		}
		if plan.IsRawRow(t.Hold.To) { // for a rule, no reading stands in for an earlier one
			removed(fleet.Dropped, share(left), t.State.Last)
		}
		l.Counts.Superseded += left
		if !l.sending && l.Synced {
			l.Doubt.Superseded += left
		}
	case h.limited:
		removed(fleet.Dropped, left, t.State.Last)
	default:
		removed(fleet.Deleted, left, t.State.Last)
	}
	l.Holes.add(after, lastRemoved(&t.State), l.Counts.Lost.Total().Msgs-lost)
	l.skipped = 0
	if !l.recount { // if the messages must be counted again, keep the old values, so that the next comparison can still tell why messages were removed
		l.seen = *t
		l.looked = l.after()
		l.DroppedAt = max(l.DroppedAt, t.DroppedAt)
		l.PurgedAt = max(l.PurgedAt, t.PurgedAt)
		l.DeletedAt, l.KeysAt = max(l.DeletedAt, t.DeletedAt), max(l.KeysAt, t.KeysAt)
	}
}

// catchUp advances the ledger's record of the hub's position to through, which comes from the
// stream or from the export's state. The ledger lags if a power cut lost its latest version, or if
// an older program kept none. The messages in between count as stored until a hub says otherwise. t
// must count the messages after through.
func (l *streamLedger) catchUp(through uint64, t *StreamTally) {
	l.take(t.Taken)
	l.Through = through
	l.Counts.Stored += uint64(max(l.missing(t.Pending+t.Lost), 0))
}

// end stops counting for this stream. Messages that still wait count as lost, with the given cause.
func (l *streamLedger) end(cause fleet.Cause, now time.Time) {
	l.pause()
	l.removed(removal{Cause: cause, Msgs: uint64(max(l.waiting(), 0))}, now)
	l.Ended, l.src = true, nil
}

// handOver ends the counting without a loss, because other ledgers count the waiting messages.
func (l *streamLedger) handOver() {
	l.pause()
	l.rebase(0)
	l.Ended, l.src = true, nil
}

// pause records that the export has stopped sending.
func (l *streamLedger) pause() {
	l.rewind()
	l.sending, l.shelved = false, false
}

// rewind records that no messages are in flight any more.
func (l *streamLedger) rewind() {
	if l.inFlight > 0 { // the stream may have removed messages while they were in flight, which was not counted; rewind, so that the next comparison finds the cause
		l.DroppedAt, l.PurgedAt, l.seen.Dropped = min(l.DroppedAt, l.Through), min(l.PurgedAt, l.Through), 0
		l.seen.Keys, l.seen.Deleted = min(l.seen.Keys, l.staleKeys), min(l.seen.Deleted, l.deleted)
	}
	l.looked = min(l.looked, l.Through)
	l.reading, l.read, l.inFlight, l.recount = false, 0, 0, true
}

// resume records a hub's response to an offer of the export. t must count the stream's messages
// from the sequence d.Next on. cause applies if the hub has fewer messages than it had.
func (l *streamLedger) resume(hub *frame.Position, known bool, cause fleet.Cause, d *Decision, t *StreamTally, now time.Time) {
	if d.Relisted {
		l.Repeats = 0
	}
	unheard := d.State.Repeats.count(d.Next - 1) // the acknowledgements of some repeats may be lost
	unheard -= min(unheard, l.Repeats)
	back := !known || hub.Through < l.Through || hub.Msgs < l.Counts.Stored && d.Next <= l.Through
	had := l.Through
	response := incarnations{Hub: hub.Incarnation, Sent: d.State.Incarnation}
	l.take(t.Taken)
	l.dropDuplicates(l.Counts.Stored - min(l.Counts.Stored, hub.Msgs))
	l.Through, l.looked, l.Counts.Stored = d.Next-1, d.Next-1, hub.Msgs
	l.leftOut(min(unheard, uint64(max(l.missing(t.Pending), 0))))
	l.Repeats = d.State.Repeats.count(d.Next - 1)
	if n := l.missing(t.Pending); n > 0 && l.Synced && d.Action != Renew {
		if back && hub.Through < had {
			l.Holes.add(hub.Through, min(had, lastRemoved(&t.State)), uint64(n))
		} else { // nothing says which messages the hub lacks
			l.Holes.add(0, hub.Through, uint64(n))
		}
	}
	switch n := l.missing(t.Pending); {
	case !l.Synced: // this is the first response of a hub, so a difference may predate the ledger and is not counted
	case n > 0 && back:
		l.lose(cause, uint64(n), now)
	case n > 0 && d.Action == Renew:
		l.lose(fleet.EdgeRestored, uint64(n), now)
	case n > 0:
		l.lose(fleet.Rejected, uint64(n), now)
	case d.Action != Renew:
		found := l.resolve(uint64(-n), l.Through)
		if back { // the hub's position went back, so messages that counted as lost are sent again
			found = l.recover(found, fleet.Rejected, fleet.Damaged, fleet.Unexported)
		}
		found = l.recover(found, fleet.HubRestored, fleet.HubDeleted, fleet.HubDamaged) // this hub has messages that counted as lost at a hub earlier
		found -= min(found, l.Counts.Lost[fleet.Damaged].Msgs)                          // those may have been damaged after they were sent
		if l.Agreed.precede(response) {
			l.Counts.PossibleDuplicates.Add(found, now)
		}
	}
	l.rebase(t.Pending)
	l.Doubt, l.Removals, l.Agreed, l.Synced, l.sending = fleet.Ledger{}, removals{}, response, true, true
}

// reconcile records how many messages the hub has of a stream that is not being offered. restored
// says that the edge was restored from a backup.
func (l *streamLedger) reconcile(stored uint64, cause fleet.Cause, restored bool, now time.Time) {
	if stored < l.Counts.Stored {
		l.lose(cause, l.dropDuplicates(l.Counts.Stored-stored), now)
		l.Counts.Stored = stored
	}
	more := stored - l.Counts.Stored
	left := more
	if !restored {
		left = l.recover(l.resolve(more, l.Through+more), fleet.HubRestored, fleet.HubDeleted, fleet.HubDamaged) // each message has advanced the position by at least one
	}
	l.Counts.Stored += more - left
	if l.Ended { // only for a stream that the export has finished with; otherwise the stream may still store these messages, and its next offer corrects the count
		l.Counts.Stored += left
		l.Acked += left
		l.Doubt, l.Removals = fleet.Ledger{}, removals{}
	}
}

// recover takes back up to n messages that were counted as lost with the given causes. It returns
// how many of the n it could not take back.
func (l *streamLedger) recover(n uint64, causes ...fleet.Cause) uint64 {
	for _, c := range causes {
		lost := &l.Counts.Lost[c]
		k := min(n, lost.Msgs)
		n, lost.Msgs = n-k, lost.Msgs-k
		if lost.Msgs == 0 {
			lost.Last = time.Time{}
		}
	}
	return n
}
