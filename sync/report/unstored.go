package report

import (
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/unstored"
	"petiole/sync/internal/display"
)

const (
	maxUnstored = 8  // entries in a report
	maxMisses   = 16 // kinds in an audit; a later version may know more causes
	// unstoredRefresh is how far the last time of an entry may advance without a report.
	unstoredRefresh = time.Hour
)

// unstoredForHub returns the newest entries. Their names pass [Options.Detail].
func (o *Observer) unstoredForHub(now time.Time) []unstored.Entry {
	list := o.opts.Sender.Unstored(now)
	if len(list) == 0 || o.opts.Detail == nil || o.opts.Detail(list[0].Subject) == "" {
		return unstored.WithoutNames(list)
	}
	list = list[:min(len(list), maxUnstored)]
	for i := range list {
		e := &list[i]
		e.Subject, e.Client = o.opts.Detail(e.Subject), o.opts.Detail(e.Client)
	}
	return list
}

// unstoredChange keeps a publisher that fails all day from costing an idle link more than a report an hour.
func unstoredChange(was, is []unstored.Entry) int {
	alike := func(a, b unstored.Entry) bool {
		return a.Key == b.Key && b.Msgs < 2*a.Msgs && b.Last.Sub(a.Last).Abs() < unstoredRefresh
	}
	switch {
	case len(was) != len(is):
		return urgent
	case !slices.EqualFunc(was, is, alike):
		return minor
	}
	return unchanged
}

// acceptUnstored returns a safe copy of the entries of an edge whose clock is ahead by so much.
func acceptUnstored(reported []unstored.Entry, ahead time.Duration) (list []unstored.Entry) {
	ahead = ahead.Round(time.Minute) // so that jitter does not change the times
	for _, e := range reported[:min(len(reported), maxUnstored)] {
		e.Account, e.Subject, e.Client = display.Printable(e.Account), display.Printable(e.Subject), display.Printable(e.Client)
		e.Cause = unstored.Cause(display.Printable(string(e.Cause)))
		e.First, e.Last = e.First.Add(-ahead).UTC(), e.Last.Add(-ahead).UTC()
		if plausible(e.First) && plausible(e.Last) {
			list = append(list, e)
		}
	}
	return list
}

// auditChange returns how urgently a change in what an export misses must be reported.
func auditChange(x0, x *fleet.Export) int {
	if x0.StreamMissing != x.StreamMissing {
		return urgent
	}
	was, is := x0.Audit, x.Audit
	if was == nil || is == nil {
		return unchanged
	}
	addsLittle := func(a, b fleet.Miss) bool {
		return !differs(float64(a.Msgs), float64(b.Msgs), 8) && a.Uncounted == b.Uncounted && b.Last.Sub(a.Last) <= time.Minute
	}
	switch {
	case was.Pending != is.Pending, !slices.EqualFunc(was.Misses, is.Misses, addsLittle):
		return urgent
	case !slices.Equal(was.Misses, is.Misses):
		return minor
	}
	return unchanged
}

// acceptAudit makes a reported audit safe to store and to show. a may be nil.
func acceptAudit(a *fleet.Audit) {
	if a == nil {
		return
	}
	a.Misses = a.Misses[:min(len(a.Misses), maxMisses)]
	times := []*time.Time{&a.Applied}
	for i := range a.Misses {
		o := &a.Misses[i]
		o.Cause = fleet.MissCause(display.Printable(string(o.Cause)))
		times = append(times, &o.First, &o.Last)
	}
	for _, t := range times {
		*t = t.UTC()
		if !plausible(*t) {
			*t = time.Unix(0, 0).UTC()
		}
	}
}
