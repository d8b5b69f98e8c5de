package tracker

import (
	"slices"
	"time"

	"petiole/internal/fleet"
)

// entry is the tracker's state for one edge: its last report, and what the hub remembers beyond that.
//
// An edge may forget, as after a restore, and the hub must not. So the entry keeps the losses that the edge no longer
// reports, and adds them to each later report. The bucket has a copy in stored. A change that a restart must not lose
// makes a write due at once, and the others wait; see due.go.
//
// Only the [Tracker] changes an entry, under its lock. In a cluster one node runs the tracker. Reports share the entry's
// slices and ledgers, so those are replaced, and never changed in place.
type entry struct {
	edge    fleet.Edge // the edge's last report, without the hub's assessment of its health and without its backlog history
	curve   fleet.Curve
	exports []fleet.Export  // the latest description of each export, including exports that the last report omits
	lost    map[route]*loss // lost messages by export, for records without a ledger
	gone    bool            // the edge was replaced or forgotten, and its record is to be deleted from the key-value bucket

	damage  map[string]fleet.Count // the edge's messages that the hub has lost to damage, by the hub's stream
	omitted map[string]time.Time   // since when the connected edge has omitted an import, by stream
	counted map[string]uint64      // the position of each import when its backlog was last counted, by stream
	awaited map[string]Backlog     // see loseRemoved
	rewinds []rewind               // until their messages are counted
	dropped []fleet.Handover       // of imports that the edge no longer lists, until its plan is compared
	// unoffered says since when the connected edge has had no accepted offer, by the hub's stream.
	unoffered map[string]time.Time
	// reportedLost has each import's loss as the edge has reported it on its current connection, by stream.
	reportedLost map[string]uint64
	// closedAt has the edge's messages in the target of a removed export when they were compared, by the row's key.
	closedAt map[string]uint64
	// downtime lasts from the hub's last heartbeat to its start. It was down then, or has forgotten it by a restore:
	// a disk image leaves no other trace. It is zero unless the entry was read from a record.
	downtime    gap
	absence     gap                   // precedes the present connection; see reportOverlaps
	lastReports map[string]lastReport // by the row's key
	// firstLink is the start of the edge's first connection. It is zero if the entry comes from the bucket.
	firstLink time.Time
	// newestLink is the latest start of a connection whose counts of live messages were added to another's.
	newestLink time.Time
	withdrawn  withdrawals
	repeats    repeatsFound

	stored fleet.Edge // the edge's record as it is stored in the key-value bucket
	key    string     // the key of that record in the key-value bucket
	wrote  time.Time  // when the record was last written; zero if the bucket has no record of the edge
	stale  bool       // the backlog history has samples that cannot be derived from the value in the bucket, so a write is due
}

// route identifies an export.
type route struct{ stream, to string }

// loss counts the messages that an export has lost over its whole lifetime.
type loss struct {
	atEdge, damaged counter // lost messages as the edge reports them, counted from its last start
	rejected        counter // messages that the hub's stream has rejected, counted by the hub since the export was last opened
	last            time.Time
}

// counter keeps the running total of a count that the edge resets to zero whenever it starts.
type counter struct {
	total, reported uint64
	known           bool // the edge has reported this count at least once since the hub started
}

// add records the count that the edge has reported, and returns by how much the total has grown.
func (c *counter) add(reported uint64) (more uint64) {
	switch {
	case c.known && reported >= c.reported:
		more = reported - c.reported
	case c.known: // the count has fallen, so the edge has restarted and all of the count is new
		more = reported
	case reported > c.total: // this is the first report since the hub started, so only the part above the saved total is new
		more = reported - c.total
	}
	c.total, c.reported, c.known = c.total+more, reported, true
	return more
}

// loadLosses initializes the entry's loss counters from the value that was read from the bucket.
func (e *entry) loadLosses() {
	e.exports = slices.Clone(e.edge.Exports)
	for _, x := range e.exports {
		x.SetLedger(own(&x))
		if x.Lost > 0 && x.Epoch == 0 {
			l := e.loss(&x)
			l.atEdge.total = x.Lost - x.Rejected
			l.damaged.total = x.Damaged
			l.rejected.total = x.Rejected
			l.last = x.LostLast
		}
	}
}

// loss returns an export's loss counters, and creates them if necessary.
func (e *entry) loss(x *fleet.Export) *loss {
	at := route{x.Stream, x.To}
	if e.lost[at] == nil {
		if e.lost == nil {
			e.lost = map[route]*loss{}
		}
		e.lost[at] = &loss{rejected: counter{known: true}}
	}
	return e.lost[at]
}

// observe records the current state of a connected edge.
func (e *entry) observe(now time.Time, is *fleet.Edge) {
	if e.gone { // it starts afresh, as it would after the deletion of its record
		*e = entry{stored: e.stored, key: e.key}
	}
	if e.edge.ID == "" {
		e.firstLink = is.Connected
	}
	if is.Connected.After(e.edge.Connected) {
		e.absence = gap{e.edge.Seen, is.Connected}
	}
	for i := range is.Exports {
		x := &is.Exports[i]
		if x.Inferred && x.Waiting > 0 && x.Oldest.IsZero() { // the age of the oldest waiting message is unknown, so keep the value from the edge's last report
			same := func(y fleet.Export) bool { return y.Stream == x.Stream && y.To == x.To }
			if j := slices.IndexFunc(e.edge.Exports, same); j >= 0 {
				x.Oldest = e.edge.Exports[j].Oldest
			}
		}
	}
	is.EdgeRecord = e.edge.EdgeRecord
	e.mergeLedgers(now, is)
	e.withdrawLosses(is)
	e.mergeImports(now, is)
	rememberLosses(now, &e.edge, is)
	e.mergeReads(now, is)
	rememberConditions(now, &e.edge, is)
	rememberAcks(&e.edge, is)
	rememberRefill(is)
	is.SettleSources()
	is.FormerClients = is.FormerClients.Settled(is.Logins, now)
	rememberRelease(is)
	rememberCrashes(now, &e.edge, is)
	rememberUse(now, is)
	is.RememberBelow(now, e.edge.Below)
	e.mergeLive(is)
	e.noteLive(now, is)
	e.edge = *is
}

// accumulateLosses changes an export's loss counts, which the edge counts from its last start, into
// totals over the export's whole lifetime.
func (e *entry) accumulateLosses(now time.Time, x *fleet.Export) {
	if x.Lost == 0 && e.lost[route{x.Stream, x.To}] == nil {
		return
	}
	l := e.loss(x)
	if !x.Inferred {
		l.damaged.add(x.Damaged)
		if l.atEdge.add(x.Lost-x.Rejected) > 0 {
			l.last = now.Round(0)
		}
	}
	if l.rejected.add(x.Rejected) > 0 {
		l.last = now.Round(0)
	}
	x.Lost = l.atEdge.total + l.rejected.total
	x.Damaged = l.damaged.total
	x.Rejected = l.rejected.total
	x.LostLast = l.last
}

// waiting returns an edge's backlog in messages, or fleet.Unknown if the edge is offline.
func waiting(e *fleet.Edge) int64 {
	if !e.Online {
		return fleet.Unknown
	}
	var n uint64
	for i := range e.Exports {
		n += e.Exports[i].Waiting
	}
	return int64(min(n, 1<<62))
}

// sample adds the edge's current number of waiting messages to its backlog history.
func (e *entry) sample(now time.Time, is *fleet.Edge) {
	if e.curve.Note(now, waiting(is)) && e.curve.Last() != impliedSample(&e.stored) {
		e.stale = true
	}
}

// absentAfter is how long an edge must be silent to count as absent. A node that stops ends its links a
// moment before it leaves the cluster.
const absentAfter = 10 * time.Second

// noteAbsence sets [fleet.Edge.Absent] in the entry, and in its judged copy.
func (e *entry) noteAbsence(now time.Time, is *fleet.Edge) {
	if is.State == fleet.Silent && endsWith(&e.edge, is) && now.Sub(is.Seen) >= absentAfter {
		e.edge.Absent, is.Absent = true, true
	}
}

// impliedSample returns the backlog that an edge's history is assumed to show between two writes of
// its record to the bucket. If the stored record shows no backlog, the edge is assumed to still
// have none.
func impliedSample(kept *fleet.Edge) int64 {
	if n := waiting(kept); n > 0 {
		return -2 // no real backlog has this value, so every new sample differs from it and has to be stored
	} else {
		return n
	}
}
