package completeness

import "time"

// memo has what follows from a log's gaps, its closures and the findings of a site's edges. Only an [Event] changes
// those, so scans and watermarks need not read them again. Each part is built on demand.
type memo struct {
	review *review
	split  *split
}

// review is what each scan needs of them.
type review struct {
	open         []*gap // neither filled nor closed
	endless      *gap
	waiting      []Interval // of the closures for waiting time
	signedEnds   []Interval // of the closed gaps in which an export had ended
	settledBelow time.Time
}

func (b *Log) review() *review {
	if b.memo.review != nil {
		return b.memo.review
	}
	r := &review{}
	for i := range b.Gaps {
		g := &b.Gaps[i]
		if r.endless == nil && g.Until.IsZero() {
			r.endless = g
		}
		switch closed := b.closed(g); {
		case closed && g.Cause == ExportEnded:
			r.signedEnds = append(r.signedEnds, g.Interval)
		case !closed && g.State == Gap:
			r.open = append(r.open, g)
		}
	}
	for i := range b.Closures {
		if c := &b.Closures[i]; c.Waiting {
			r.waiting = append(r.waiting, c.Interval)
		}
	}
	for _, l := range b.Lines {
		b.reviewBelow(r, l.findingsBelow())
	}
	b.memo.review = r
	return r
}
