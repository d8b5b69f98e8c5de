package export

import (
	"time"
)

// Tails has a sequence for each stream of some exports. Their messages up to a moment end there.
type Tails map[*streamLedger]uint64

// Tails notes where the messages of the rows end now, including those that are not durable yet. It reports
// false while a stream is offline, or lags behind its origins.
func (ls *Ledgers) Tails(rows []*Ledger) (Tails, bool) {
	tails := Tails{}
	return tails, ls.allStreams(rows, func(r *record, l *streamLedger) bool {
		if Lags(l.src) {
			return false
		}
		t := tally(l.src, r.To, 0, true)
		tails[l] = t.State.Last
		if l.idle(r.To) { // the hub's position may never pass other subjects
			tails[l] = l.Through
		}
		return !t.Stopped
	})
}

// Reached reports whether each message up to the tails is delivered, superseded or counted as lost.
func (ls *Ledgers) Reached(rows []*Ledger, tails Tails) bool {
	return ls.allStreams(rows, func(r *record, l *streamLedger) bool {
		return min(l.Through, l.looked) >= tails[l] || l.idle(r.To)
	})
}

// allStreams reports whether each stream of the rows is online, has no loss in doubt, and satisfies ok.
func (ls *Ledgers) allStreams(rows []*Ledger, ok func(*record, *streamLedger) bool) bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, x := range rows {
		for _, l := range x.record.Streams {
			if l.doubtful() || !l.Ended && (l.src == nil || !ok(x.record, l)) {
				return false
			}
		}
	}
	return true
}

// idle reports whether the counts explain all that the stream has accepted, and nothing waits.
func (l *streamLedger) idle(to string) bool {
	if l.waiting() > 0 {
		return false
	}
	t := tally(l.src, to, l.Through, false)
	return !t.Stopped && t.Pending == 0 && t.Taken == l.Taken
}

// OpenSince returns the edge's time before which all reduced readings have their results. It reports false
// until the rule has loaded its state.
func (x *Ledger) OpenSince() (time.Time, bool) {
	x.all.mu.Lock()
	defer x.all.mu.Unlock()
	t := &x.record.Reducer
	return time.Unix(0, t.openSince), t.running
}

// Clock reads the clock that gives messages their timestamps.
func (ls *Ledgers) Clock() time.Time {
	if c, ok := ls.sources.(interface{ Now() time.Time }); ok {
		return c.Now()
	}
	return time.Now()
}

func (s engine) Now() time.Time { return s.e.Now() }

// TakeStored reports whether the export has had new messages since the last call, and a timestamp after since.
func (x *Ledger) TakeStored(since time.Time) (stored bool) {
	x.all.mu.Lock()
	defer x.all.mu.Unlock()
	for _, l := range x.record.Streams {
		if l.grew && l.src != nil {
			st := tally(l.src, x.record.To, 0, true).State
			stored = stored || st.Last > l.src.Opened() && st.LastTime > since.UnixNano()
		}
		l.grew = false
	}
	return stored
}

func (s engine) defersSyncs() bool { return s.e.DefersSyncs() }

// doubtUnsynced takes a crash under sync_interval for a loss, because a power cut leaves no trace of what it takes.
func (ls *Ledgers) doubtUnsynced(now time.Time) {
	if s, ok := ls.sources.(interface{ defersSyncs() bool }); !ok || !s.defersSyncs() {
		return
	}
	for _, x := range ls.rows {
		x.record.urgent = true // the next start must see that this run has begun
		if x.first && x.record.crashed {
			x.record.loseUncounted(now)
		}
	}
}

// lastUncounted returns the time of the latest loss that no count shows, in Unix seconds, or 0.
func (r *record) lastUncounted() int64 {
	return max(r.Uncounted, r.Reducer.Mixed, r.Reducer.Damaged.Last.Unix())
}

// loseUncounted dates such a loss. Each gets a new time, whatever the clock says.
func (r *record) loseUncounted(now time.Time) {
	r.Uncounted, r.urgent = max(now.Unix(), r.lastUncounted()+1), true
}
