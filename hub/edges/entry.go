package edges

import (
	"slices"
	"time"

	"petiole/internal/fleet"
)

// entry is what is remembered of an edge.
type entry struct {
	edge    fleet.Edge // as it was heard of last, without verdict and history
	curve   fleet.Curve
	exports []fleet.Export  // the latest description of each export, also of those that edge lacks
	lost    map[route]*loss // for an edge that is older than ledgers: exports that have lost messages
	gone    bool            // another has taken its place

	stored fleet.Edge // as the bucket has it
	key    string     // where
	wrote  time.Time  // when; zero: it has nothing
	stale  bool       // the history has values that do not follow from the last one there
}

// route is what an export is known by.
type route struct{ stream, to string }

// loss is what an export has lost ever.
type loss struct {
	atEdge, damaged counter // told by the edge, since its start
	rejected        counter // counted by the hub, since the offer
	last            time.Time
}

// counter adds up what an edge counts since its start.
type counter struct {
	total, reported uint64
	known           bool // told is from this run of the hub
}

// add takes in what is told, and returns how many are new.
func (c *counter) add(reported uint64) (more uint64) {
	switch {
	case c.known && reported >= c.reported:
		more = reported - c.reported
	case c.known: // the edge has started again
		more = reported
	case reported > c.total: // the hub has
		more = reported - c.total
	}
	c.total, c.reported, c.known = c.total+more, reported, true
	return more
}

// loadLosses has the entry know what the bucket has of losses.
func (e *entry) loadLosses() {
	e.exports = slices.Clone(e.edge.Exports)
	for _, x := range e.exports {
		if x.SetLedger(own(&x)); x.Lost > 0 && x.Epoch == 0 {
			l := e.loss(&x)
			l.atEdge.total, l.damaged.total, l.rejected.total, l.last = x.Lost-x.Rejected, x.Damaged, x.Rejected, x.LostLast
		}
	}
}

// loss returns the export's, which there is from now on.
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

// observe takes in what is known of an edge that is connected.
func (e *entry) observe(now time.Time, is *fleet.Edge) {
	for i := range is.Exports {
		x := &is.Exports[i]
		if x.Inferred && x.Waiting > 0 && x.Oldest.IsZero() { // what waited before still does
			if j := slices.IndexFunc(e.edge.Exports, func(y fleet.Export) bool { return y.Stream == x.Stream && y.To == x.To }); j >= 0 {
				x.Oldest = e.edge.Exports[j].Oldest
			}
		}
	}
	e.mergeLedgers(now, is)
	e.edge, e.gone = *is, false
}

// accumulateLosses makes of what an edge has lost since its start what it has lost ever.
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

// waiting returns how many messages wait; fleet.Unknown if nobody knows.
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

// sample adds to the history what is known now.
func (e *entry) sample(now time.Time, is *fleet.Edge) {
	if e.curve.Note(now, waiting(is)) && e.curve.Last() != impliedSample(&e.stored) {
		e.stale = true
	}
}

// impliedSample returns what the history goes on with after an edge was kept like that, as long as it
// is not kept anew: an edge in step stays there.
func impliedSample(kept *fleet.Edge) int64 {
	if n := waiting(kept); n > 0 {
		return -2 // no value: each is kept
	} else {
		return n
	}
}

// How soon the bucket is to have an edge as it is.
const (
	never = iota
	sometime
	soon
)

const (
	// minWriteInterval is between writes of an edge whose state changes again and again, unless the hub stops.
	minWriteInterval = 10 * time.Second
	// countEvery and restEvery are between writes when only figures change.
	countEvery = 5 * time.Minute
	restEvery  = 30 * time.Minute
)

// due returns how soon the bucket is to have the edge as it is now.
func (e *entry) due(now time.Time, is *fleet.Edge, pause time.Duration) int {
	had, since := &e.stored, now.Sub(e.wrote)
	switch {
	case e.wrote.IsZero():
		return soon
	case is.State == fleet.Awaited:
		return never // it is as it was, or will be silent
	case is.Online != had.Online, is.State != had.State, is.Name != had.Name, is.Node != had.Node, is.Version != had.Version, !is.Revoked.Equal(had.Revoked),
		is.Disk.Full != had.Disk.Full, is.Disk.Limit != had.Disk.Limit, is.Refused != had.Refused, lastError(is) != lastError(had), !slices.EqualFunc(is.Exports, had.Exports, alike):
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

// alike reports whether two exports differ only in figures other than losses and refusals.
func alike(a, b fleet.Export) bool {
	return a.Stream == b.Stream && a.To == b.To && a.Error == b.Error && a.Lost == b.Lost && a.Epoch == b.Epoch &&
		a.Counts().Refused.Msgs == b.Counts().Refused.Msgs && slices.Equal(a.Subjects, b.Subjects)
}

// differs reports whether b is off a by more than one part in n.
func differs(a, b, n int64) bool { return max(a-b, b-a) > max(a, 0)/n }

func lastError(e *fleet.Edge) string {
	if len(e.Errors) > 0 {
		return e.Errors[0].Text
	}
	return ""
}
