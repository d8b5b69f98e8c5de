package edges

import (
	"reflect"
	"slices"
	"time"

	"petiole/internal/fleet"
)

// entry is the tracker's state for one edge.
type entry struct {
	edge    fleet.Edge // the edge's last report, without the hub's assessment of its health and without its backlog history
	curve   fleet.Curve
	exports []fleet.Export  // the latest description of each export, including exports that the last report omits
	lost    map[route]*loss // lost messages by export, for an older edge that does not keep lifetime counts (ledgers) itself
	gone    bool            // replaced or forgotten; to be deleted from the bucket

	stored fleet.Edge // the value in the bucket
	key    string     // the key in the bucket
	wrote  time.Time  // when stored was written; zero if the bucket lacks the edge
	stale  bool       // the backlog history has samples that cannot be derived from the value in the bucket, so a write is due
}

// route identifies an export.
type route struct{ stream, to string }

// loss holds the lifetime losses of an export.
type loss struct {
	atEdge, damaged counter // lost messages as the edge reports them, counted from its last start
	rejected        counter // messages that the hub's stream has rejected, counted by the hub since the export was last opened
	last            time.Time
}

// counter accumulates a count that the edge resets at each start.
type counter struct {
	total, reported uint64
	known           bool // the field reported has been received since the hub started
}

// add records a reported count, and returns the increase.
func (c *counter) add(reported uint64) (more uint64) {
	switch {
	case c.known && reported >= c.reported:
		more = reported - c.reported
	case c.known: // the edge has restarted
		more = reported
	case reported > c.total: // the hub has restarted
		more = reported - c.total
	}
	c.total, c.reported, c.known = c.total+more, reported, true
	return more
}

// loadLosses initializes the entry's loss counters from the value that was read from the bucket.
func (e *entry) loadLosses() {
	e.exports = slices.Clone(e.edge.Exports)
	for _, x := range e.exports {
		if x.SetLedger(own(&x)); x.Lost > 0 && x.Epoch == 0 {
			l := e.loss(&x)
			l.atEdge.total, l.damaged.total, l.rejected.total, l.last = x.Lost-x.Rejected, x.Damaged, x.Rejected, x.LostLast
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
	for i := range is.Exports {
		x := &is.Exports[i]
		if x.Inferred && x.Waiting > 0 && x.Oldest.IsZero() { // assume that the oldest waiting message is unchanged
			if j := slices.IndexFunc(e.edge.Exports, func(y fleet.Export) bool { return y.Stream == x.Stream && y.To == x.To }); j >= 0 {
				x.Oldest = e.edge.Exports[j].Oldest
			}
		}
	}
	e.mergeLedgers(now, is)
	e.edge, e.gone = *is, false
}

// accumulateLosses replaces an export's losses since the edge's start with its lifetime losses.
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
	x.Lost, x.Damaged, x.Rejected, x.LostLast = l.atEdge.total+l.rejected.total, l.damaged.total, l.rejected.total, l.last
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

// sample adds the current backlog to the history.
func (e *entry) sample(now time.Time, is *fleet.Edge) {
	if e.curve.Note(now, waiting(is)) && e.curve.Last() != impliedSample(&e.stored) {
		e.stale = true
	}
}

// impliedSample returns the backlog that the history assumes for an edge between two writes of its
// record to the bucket. An edge that was stored without a backlog is assumed to still have none.
func impliedSample(kept *fleet.Edge) int64 {
	if n := waiting(kept); n > 0 {
		return -2 // matches no sample, so each one has to be stored
	} else {
		return n
	}
}

// The urgency of writing an edge to the bucket.
const (
	never = iota
	sometime
	soon
)

const (
	// minWriteInterval is the least time between two writes of a flapping edge. It does not apply
	// when the hub stops.
	minWriteInterval = 10 * time.Second
	// If only an edge's numbers have changed, its record is written at most every countEvery for a
	// change of the backlog, and every restEvery for its history, free disk space or clock.
	countEvery = 5 * time.Minute
	restEvery  = 30 * time.Minute
)

// due returns the urgency of writing the edge's current state to the bucket.
func (e *entry) due(now time.Time, is *fleet.Edge, pause time.Duration) int {
	had, since := &e.stored, now.Sub(e.wrote)
	switch {
	case e.wrote.IsZero():
		return soon
	case is.State == fleet.Awaited:
		return never // the hub has just restarted or lost the edge's node; write nothing until it reconnects or counts as silent
	case is.Online != had.Online, is.State != had.State, is.Name != had.Name, is.Node != had.Node, is.Version != had.Version, !is.Revoked.Equal(had.Revoked),
		is.Disk.Full != had.Disk.Full, is.Disk.Limit != had.Disk.Limit, is.Refused != had.Refused, lastError(is) != lastError(had), !slices.EqualFunc(is.Exports, had.Exports, alike),
		!slices.EqualFunc(is.Live, had.Live, alikeLive), !reflect.DeepEqual(is.Plan, had.Plan):
		if since < pause {
			return never
		}
		return soon
	case !is.Online:
		return never
	case since >= countEvery && differs(waiting(had), waiting(is), 2),
		since >= restEvery && (e.stale || differs(had.Disk.Free, is.Disk.Free, 10) || (is.Clock-had.Clock).Abs() > time.Minute):
		return sometime
	}
	return never
}

// alike reports whether two exports differ only in numbers other than losses and refusals.
func alike(a, b fleet.Export) bool {
	return a.Stream == b.Stream && a.To == b.To && a.Error == b.Error && a.Lost == b.Lost && a.Epoch == b.Epoch &&
		a.Counts().Refused.Msgs == b.Counts().Refused.Msgs && slices.Equal(a.Subjects, b.Subjects)
}

// alikeLive reports whether two entries of live (forwarded, not stored) subjects differ only in
// their message counts.
func alikeLive(a, b fleet.Live) bool { return a.Is(&b) && a.Refused == b.Refused }

// differs reports whether b differs from a by more than a/n.
func differs(a, b, n int64) bool { return max(a-b, b-a) > max(a, 0)/n }

func lastError(e *fleet.Edge) string {
	if len(e.Errors) > 0 {
		return e.Errors[0].Text
	}
	return ""
}
