package tracker

import (
	"slices"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
)

// A site reports `site_repeats` whenever its edges refill a stream. The hub's streams skip the repeats that they
// find, and note when they are in doubt. Without a doubt, the hub hides the alarm, and later acknowledges it.

// refillSettles is how long a refill's backlog may take to show in a site's reports.
const refillSettles = time.Minute

// repeatsFound sums up the shares of a site's devices.
type repeatsFound struct {
	skipped  map[string]uint64 // by the hub's stream
	searched bool              // some stream has checked the site's messages
	doubted  time.Time         // as in [Share]
}

// siteSenders returns the senders of all exports of a site, and none for another edge.
func (e *entry) siteSenders() (list []Sender) {
	for i := 0; i < len(e.exports) && e.edge.Site; i++ {
		x := &e.exports[i]
		if x.Accepted && !slices.ContainsFunc(list, func(s Sender) bool { return s.Stream == x.To }) {
			list = append(list, e.senders(x.To)...)
		}
	}
	return list
}

// countRepeats reads a site's shares. While a stream does not answer, the last result stays.
func (e *entry) countRepeats(shares map[Sender]Share) {
	var found repeatsFound
	for _, from := range e.siteSenders() {
		s, ok := shares[from]
		if !ok {
			return
		}
		if found.skipped == nil {
			found.skipped = map[string]uint64{}
		}
		found.skipped[from.Stream] += s.Skipped
		found.searched, found.doubted = found.searched || s.Searched, fleet.Later(found.doubted, s.Doubted)
	}
	e.repeats = found
}

// refills returns the site's reports of refills that the hub has not acknowledged.
func refills(e *fleet.Edge) health.List {
	return e.Reported.List().Filter(func(c health.Condition) bool { return c.Code == health.SiteRepeats && !e.Acks.Cover(c) })
}

// rememberRefill sets is.Refilled.
func rememberRefill(is *fleet.Edge) {
	list := refills(is)
	if len(list) == 0 {
		is.Refilled = time.Time{}
	} else if is.Refilled.IsZero() {
		uncertainty := is.RTT + time.Second // of is.Clock
		is.Refilled = list[0].Last.Add(-is.Clock - uncertainty)
	}
}

// excuseRefills adds the skipped repeats to the sites' ledgers, and removes the alarms of refills that have
// doubled nothing. The caller holds t.mu.
func (t *Tracker) excuseRefills(now time.Time, edges []fleet.Edge) {
	for i := range edges {
		is := &edges[i]
		if !is.Site {
			continue
		}
		e := t.edges[idOf(is)]
		for to, n := range e.repeats.skipped {
			showSkipped(is, to, n)
		}
		list := refills(is)
		if len(list) == 0 || !e.repeats.searched || !e.repeats.doubted.Before(is.Refilled) {
			continue
		}
		if refillIsOver(now, is, list[0].Heard) {
			is.Acks = is.Acks.Add(list.Acks())
			e.edge.Acks, e.edge.Refilled, e.wrote = is.Acks, time.Time{}, time.Time{}
			continue
		}
		others := is.Reported.List().Filter(func(c health.Condition) bool { return c.Code != health.SiteRepeats })
		is.Reported = &fleet.Reported{Conditions: others, Pending: is.Reported.Pending}
	}
}

// refillIsOver reports whether all repeats have arrived. A busy site may never be without a backlog.
func refillIsOver(now time.Time, site *fleet.Edge, heard time.Time) bool {
	drained := waiting(site) == 0 && site.Below != nil && site.Below.Waiting == 0
	return site.Online && (drained && now.Sub(heard) >= refillSettles || now.Sub(heard) >= health.Day)
}

// showSkipped sets the count in the ledger of the site's first export to a stream.
func showSkipped(site *fleet.Edge, to string, n uint64) {
	if i := slices.IndexFunc(site.Exports, func(x fleet.Export) bool { return x.To == to && x.Ledger != nil }); i >= 0 {
		site.Exports = slices.Clone(site.Exports) // the tracker's entry shares the slice
		l := site.Exports[i].Counts()
		l.Skipped = n
		site.Exports[i].SetLedger(l)
	}
}
