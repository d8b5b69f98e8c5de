package tracker

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/fleet"
)

// The edge keeps a ledger for each export: lifetime counts of the messages that were stored, are
// waiting or were lost. The hub adds what only the hub knows (fleet.Export.Carried): the counts of
// replaced hardware, and losses that are no longer in the edge's ledger.

// indexOf returns the index of x's description in list, or -1. A match by key comes first, because
// an offer may have added the same export without its key.
func indexOf(list []fleet.Export, x *fleet.Export) int {
	if i := slices.IndexFunc(list, func(y fleet.Export) bool { return x.Key != "" && y.Key == x.Key }); i >= 0 {
		return i
	}
	return slices.IndexFunc(list, func(y fleet.Export) bool {
		return (x.Key == "" || y.Key == "") && y.Stream == x.Stream && y.To == x.To
	})
}

// mergeLedgers adds the message counts that only the hub knows to those that a connected edge
// reports for its exports, and records the result.
func (e *entry) mergeLedgers(now time.Time, is *fleet.Edge) {
	e.noteOffers(now, is.Exports)
	e.reopenRemoved(now, is.Former)
	if len(is.Former) > 0 { // a new link has not reported them yet
		is.FormerStreams = usedStreams(is.Former)
	}
	is.Former = nil
	reported := make([]bool, len(e.exports))
	for i := range is.Exports {
		x := &is.Exports[i]
		if x.Ledger != nil && x.Key == "" { // skip an export whose message counts have no key of their own; its losses are listed with the first export to the same stream
			continue
		}
		j := indexOf(e.exports, x)
		if j < 0 {
			j, e.exports, reported = len(e.exports), append(e.exports, fleet.Export{}), append(reported, true)
		}
		reported[j] = true
		e.mergeExport(now, is.Connected, &e.exports[j], x)
		e.exports[j] = *x
	}
	// Keep listing an export that the edge no longer reports if it has recent losses that only the
	// hub knows of.
	kept := e.exports[:0]
	for j, was := range e.exports {
		switch {
		case reported[j]:
		case was.Missing > 0 && new(was.Counts()).Recent(now):
			is.Exports = append(is.Exports, removedRow(&was))
		case was.Carried != nil && (was.Carried.Recent(now) || e.damage[was.To].Recent(now) || justReplaced(now, &was)):
			x := retiredRow(&was, *was.Carried)
			x.Held, x.Missing = 0, 0 // the row has no counts of the present device
			is.Exports = append(is.Exports, x)
		}
		// Forget a backlog that was only inferred from an offer. The report counts it under a key.
		guessed := was.Inferred && was.Key == "" && was.Carried == nil && was.Lost == 0
		if reported[j] || !guessed && len(e.exports)-j <= maxExports {
			kept = append(kept, was)
		}
	}
	e.exports = kept
}

// usedStreams returns the streams from which exports by name have taken messages.
func usedStreams(exports []fleet.Export) (names []string) {
	for i := range exports {
		if x := &exports[i]; len(x.Subjects) == 0 && new(x.Counts()).Acknowledged() > 0 {
			names = append(names, x.Stream)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// lastReport is what the tracker still needs of an export's last report. It is not saved.
type lastReport struct {
	link   time.Time     // the latest connection on which the edge has reported a rule's readings
	ledger *fleet.Ledger // set while the row's own ledger has an inferred backlog
}

// mergeExport completes x, which was observed on the given connection, from its former description.
func (e *entry) mergeExport(now, connected time.Time, was, x *fleet.Export) {
	counted, accepted := *was, x.Accepted || was.Accepted
	withdrawMissing(now, was)
	x.ExportRecord = was.ExportRecord
	x.Accepted = accepted
	mergeActivity(now, connected, was, x)

	last := e.lastReports[cmp.Or(x.Key, was.Key)]
	next := lastReport{link: last.link}
	switch {
	case x.Ledger != nil:
		// An observation may be older than the previous one, and must not look like an image.
		if x.Raw() && connected.After(last.link) {
			countRolledBack(now, was, x, last)
			next.link = connected
		}
		carry(now, was, x, last)
		if _, unoffered := e.unoffered[x.To]; unoffered {
			keepMissing(x, &counted, was.Counts().Stored)
		}
	case was.Key != "" && x.Inferred: // the edge's own report has not arrived yet, so keep the last known counts
		l := was.Counts()
		l.Waiting = x.Waiting
		x.Key, x.Epoch, x.Restore, x.Provisional = was.Key, was.Epoch, was.Restore, was.Provisional
		x.SetLedger(l)
		next.ledger = cmp.Or(last.ledger, was.Ledger)
	default:
		e.accumulateLosses(now, x)
		if x.Carried != nil {
			l := x.Counts()
			l.Add(x.Carried)
			x.SetLedger(l)
		}
	}
	if next != last {
		if e.lastReports == nil {
			e.lastReports = map[string]lastReport{}
		}
		e.lastReports[cmp.Or(x.Key, was.Key)] = next
	}
}

// mergeActivity sets when x had its last message, or else since when the hub has watched it.
func mergeActivity(now, connected time.Time, was, x *fleet.Export) {
	// The hub notes the time of a message for as long as an offer lasts. The edge's report may be far older.
	unknown := x.LastMessage.IsZero() && x.Began.IsZero() // the edge is older, or has not reported yet
	if unknown || x.Epoch == was.Epoch && was.LastMessage.After(x.LastMessage) && !was.LastMessage.After(now) {
		x.LastMessage = was.LastMessage
	}
	if x.Inferred {
		x.Census, x.ResidualCopies = was.Census, was.ResidualCopies
	}
	x.Watched = time.Time{}
	if x.LastMessage.IsZero() && x.Began.IsZero() {
		x.Watched = cmp.Or(was.Watched, was.Began, connected)
	}
}

// retiredRow describes an export that the edge no longer reports, with the given counts.
func retiredRow(was *fleet.Export, l fleet.Ledger) fleet.Export {
	x := fleet.Export{
		Stream: was.Stream, Subjects: was.Subjects, To: was.To, Key: was.Key, Retired: true,
		ExportRecord: was.ExportRecord,
	}
	x.Accepted, x.Watched = false, time.Time{} // the hub expects nothing more
	x.SetLedger(l)
	return x
}

// removedRow is the retired row of an export whose messages the hub lacks.
func removedRow(was *fleet.Export) fleet.Export {
	l := was.Counts()
	l.Waiting = 0 // another export has taken them over
	x := retiredRow(was, l)
	x.Epoch, x.Restore = was.Epoch, was.Restore
	return x
}

// maxExports is the most exports that are remembered for an edge although it no longer reports
// them.
const maxExports = 512

// own returns the counts of lost and refused messages that the edge itself has reported, without
// those that the hub has added.
func own(x *fleet.Export) fleet.Ledger {
	l := x.Counts()
	if x.Carried != nil {
		l = without(l, x.Carried)
	}
	readings := fleet.Readings{Unreadable: l.Readings.Unreadable, Doubtful: l.Readings.Doubtful, Resumed: l.Readings.Resumed}
	return fleet.Ledger{
		Lost: l.Lost, Refused: l.Refused, Repeated: l.Repeated, Reused: l.Reused, Renumbered: l.Renumbered,
		PossibleDuplicates: l.PossibleDuplicates, Stale: l.Stale, Readings: readings,
	}
}

// without returns the message counts in l minus those in part.
func without(l fleet.Ledger, part *fleet.Ledger) fleet.Ledger {
	l.Stored -= min(l.Stored, part.Stored)
	l.Superseded -= min(l.Superseded, part.Superseded)
	l.Repeated -= min(l.Repeated, part.Repeated)
	readings := part.Readings.Counters()
	for i, n := range l.Readings.Counters() {
		*n -= min(*n, *readings[i])
	}
	parts := part.Alarms()
	for i, c := range l.Alarms() {
		*c = above(*c, *parts[i])
	}
	return l
}

// above returns by how much a exceeds b.
func above(a, b fleet.Count) fleet.Count {
	if a.Msgs <= b.Msgs {
		return fleet.Count{}
	}
	return fleet.Count{Msgs: a.Msgs - b.Msgs, Last: a.Last, Heard: a.Heard}
}

// heard records when the hub learned of each rise in an edge's counts. The rise is flagged for one
// day from then, however late it is reported and whatever the edge's clock says.
func heard(now time.Time, l, before *fleet.Ledger) {
	earlier := before.Alarms()
	for i, c := range l.Alarms() {
		was := earlier[i]
		redated := c.Last.After(was.Heard) || was.Last.Sub(c.Last) > time.Hour
		switch {
		case c.Msgs == 0:
		case c.Msgs > was.Msgs:
			c.Heard = fleet.Second(now)
		case c.Msgs == was.Msgs && !was.Heard.IsZero() && redated:
			c.Last, c.Heard = was.Last, was.Heard // nothing has happened, but a clock was set
		default:
			c.Heard = was.Heard
		}
	}
	l.Clamp(now)
}

// notInBackup returns how many messages waited at the last report of an export, and are not in the
// backup from which its edge has been restored since.
func (r lastReport) notInBackup(was *fleet.Export, restore fleet.Restore) uint64 {
	if was.Epoch == 0 || restore.ID == 0 || restore.ID == was.Restore.ID || restore.Copies {
		return 0
	}
	return r.unsentBeyond(was, restore.Taken)
}

// unsentBeyond returns how many messages waited at the last report of an export, and are not among its
// first n.
func (r lastReport) unsentBeyond(was *fleet.Export, n uint64) uint64 {
	reported := cmp.Or(r.ledger, was.Ledger)
	if reported == nil {
		return 0
	}
	taken := reported.Taken()
	if was.Carried != nil {
		taken -= min(taken, was.Carried.Taken())
	}
	return min(reported.Waiting+reported.Readings.Open, taken-min(taken, n))
}

// countRolledBack counts the readings that an edge has lost to an image of its store. The edge notices an
// image only by the hub's results, and open windows have none. But reduced readings are durable, so a
// ledger that has fewer readings in all than it had reduced has gone back. x is the first report of a connection.
func countRolledBack(now time.Time, was, x *fleet.Export, last lastReport) {
	if before := ownPart(was); was.Epoch != x.Epoch || x.Ledger.Taken() >= before.Ledger.Stored {
		return
	}
	var lost fleet.Ledger
	lost.Lost[fleet.EdgeRestored].Add(last.unsentBeyond(was, x.Ledger.Taken()), now)
	addCarried(was, lost)
}

// addCarried adds counts that only the hub knows to an export.
func addCarried(x *fleet.Export, more fleet.Ledger) {
	sum := x.Counts()
	sum.Add(&more)
	x.SetLedger(sum)
	if x.Carried != nil {
		more.Add(x.Carried)
	}
	x.Carried = &more
}

// carry preserves message counts that the edge reported earlier but no longer reports, for example
// after it was restored from a backup. It adds them to the counts that the edge now reports for the
// export.
//
// For example, an edge reports 100 messages stored, 20 waiting and 5 dropped. It then returns in a new epoch, from a
// backup that had taken 110 messages and dropped 2 of them:
//
//   - Its ledger lacks 3 of the 5 drops, so the hub carries those 3.
//   - The export had taken 125 messages, so 15 are not in the backup. All 15 were waiting, and the hub carries them
//     as lost to the restore.
//
// The hub adds both counts to this report and to each later one. Without a new epoch it would add the 3 drops only to
// this report, and compare again at the next.
func carry(now time.Time, was, x *fleet.Export, last lastReport) {
	var carried fleet.Ledger
	if was.Carried != nil {
		carried = *was.Carried
	}
	l, before := *x.Ledger, own(was)
	forgotten := without(before, &l)
	forgotten.Readings = fleet.Readings{} // these are parts of Stored, which is not carried either
	if was.Epoch == 0 {                   // there is no record, or it has no ledger and counts every loss as Dropped, except for damaged and rejected messages
		others := l.Lost.Total()
		others.Msgs -= l.Lost[fleet.Damaged].Msgs + l.Lost[fleet.Rejected].Msgs
		forgotten.Lost[fleet.Dropped] = above(before.Lost[fleet.Dropped], others)
		if l.Lost.Total().Msgs <= before.Lost.Total().Msgs { // only the causes are new
			before.Lost = l.Lost
		}
	}
	heard(now, &l, &before)
	switch {
	case was.Epoch != x.Epoch:
		forgotten.Lost[fleet.EdgeRestored].Add(last.notInBackup(was, x.Restore), now)
		carried.Add(&forgotten)
	case !was.Provisional:
		// The edge no longer reports these losses, but it may be about to detect that it was
		// restored, or to count them again after a power cut. So the hub keeps them, except for
		// provisional counts and for messages that the edge can still deliver.
		forgotten.Lost[fleet.Unexported] = fleet.Count{}
		forgotten.Lost[fleet.HubRestored] = fleet.Count{}
		forgotten.Lost[fleet.HubDeleted] = fleet.Count{}
		forgotten.Lost[fleet.HubDamaged] = fleet.Count{}
		forgotten.PossibleDuplicates = fleet.Count{} // the edge takes it back when the hub loses messages
		// If the edge's total of acknowledged messages has not fallen, it has forgotten nothing: it
		// has resent the messages in question, or now counts their loss under another cause.
		if all := was.Counts(); l.Acknowledged()+carried.Acknowledged()+was.SinceReport >= all.Acknowledged() {
			forgotten.Lost[fleet.Rejected] = fleet.Count{}
			forgotten.Lost[fleet.Damaged] = fleet.Count{}
			forgotten.Lost[fleet.Other] = fleet.Count{}
		}
		l.Add(&forgotten)
	}
	x.Carried = nil
	if carried != (fleet.Ledger{}) {
		carried.Clamp(now)
		x.Carried = new(carried)
		l.Add(&carried)
	}
	x.SetLedger(l)
}
