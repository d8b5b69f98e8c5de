package tracker

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
)

// whyClosed returns nil if the completeness logs are kept.
func (bs *completenessLogs) whyClosed() (err error) {
	if bs.kept() {
		return nil
	}
	if bs.o != nil && bs.o.Ready != nil {
		err = bs.o.Ready()
	}
	return cmp.Or(err, errors.New("the completeness logs are being opened: try again in a moment"))
}

// Statements returns those of the completeness logs that a query selects, sorted by name.
func (t *Tracker) Statements(q completeness.Query) ([]completeness.Statement, error) {
	if err := t.logs.whyClosed(); err != nil {
		return nil, err
	}
	if !q.Fresh.IsZero() {
		t.scans.hurry(time.Now())
	}
	return t.logs.statements(time.Now(), q), nil
}

func (bs *completenessLogs) statements(now time.Time, q completeness.Query) (list []completeness.Statement) {
	bs.mu.Lock()
	bs.followPlans(now, nil) // an edge that has just joined must not be missing
	if !q.Fresh.IsZero() {
		bs.rest(fleet.Earlier(q.Fresh, now))
	}
	selects := bs.selector(q)
	selected := slices.DeleteFunc(slices.Collect(bs.all), func(b *completeness.Log) bool { return !selects(b) || b.Empty() })
	slices.SortFunc(selected, func(a, b *completeness.Log) int { return a.Compare(b.Name) }) // statements are large
	list = slices.Grow(list, len(selected))
	for _, b := range selected {
		s := b.Answer(&q)
		w := bs.streams[streamOf(b)]
		s.Deleted = w != nil && w.answered && w.Epoch == 0
		if w != nil && !w.answered && s.Delay.Brief {
			s.Delay.Text = "the stream has no leader, or its cluster is cut off"
		}
		s.Delay.Brief = s.Delay.Brief || now.Sub(bs.opened) < 2*scanInterval // no scan has seen its link yet
		list = append(list, s)
	}
	bs.mu.Unlock()
	if !q.Fresh.IsZero() {
		bs.ask(now, func(now, asked time.Time, b *completeness.Log, l *completeness.Line) bool {
			unasked := asked.Before(q.Fresh) && !q.Fresh.After(now)
			return l.Awaits(q.Fresh) && selects(b) && (unasked || now.Sub(asked) >= askAgain)
		})
	}
	return list
}

// selector returns whether a query selects a completeness log. The caller holds bs.mu.
func (bs *completenessLogs) selector(q completeness.Query) func(*completeness.Log) bool {
	isName := false
	for s := range bs.byShop {
		isName = isName || s.name == q.Pattern
	}
	matches := registry.Matcher(q.Pattern, isName)
	return func(b *completeness.Log) bool {
		inStream := cmp.Or(q.Account, b.Account) == b.Account && cmp.Or(q.Stream, b.Stream) == b.Stream
		return inStream && (q.Pattern == "" || matches(b.Edge))
	}
}

// ClosePeriods adds closures to completeness logs, and saves them. It also ends the alarm of an edge's counted losses once
// no gap is left.
func (t *Tracker) ClosePeriods(list []completeness.Closing) error {
	err := t.logs.whyClosed()
	if err != nil {
		return err
	}
	stopped := t.do(func() { err = t.closePeriods(time.Now(), list) })
	return cmp.Or(stopped, err)
}

func (t *Tracker) closePeriods(now time.Time, list []completeness.Closing) error {
	edges := t.report(now).Edges
	t.scan(now, minWriteInterval) // each loss in that report now has its gap
	settled := t.logs.close(list)
	for _, code := range []health.Code{health.ExportLost, health.ExportReusedID} {
		t.addAcks(now, func(name string) bool { return settled[name] }, code, edges)
	}
	t.writing.Lock()
	defer t.writing.Unlock()
	if !t.logs.save(now, true) {
		return errors.New("the closure holds, but is not saved yet, so a restart would undo it: see `hub status`")
	}
	return nil
}

// close returns the names of the edges whose last open gaps it has closed.
func (bs *completenessLogs) close(list []completeness.Closing) map[string]bool {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	for _, c := range list {
		bs.add(shopOf(c.Name), c.Stream).Close(c.Closure) // after a restore, only a sink may know the edge
	}
	settled := map[string]bool{}
	for _, c := range list {
		if !c.Waiting {
			hasGaps := func(b *completeness.Log) bool { return b.Summary().OpenGaps > 0 }
			settled[c.Edge] = !slices.ContainsFunc(bs.byShop[shopOf(c.Name)], hasGaps)
		}
	}
	return settled
}

// acknowledge ends the alarms of the gaps of the matching edges.
func (bs *completenessLogs) acknowledge(matches func(name string) bool) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	for b := range bs.all {
		if matches(b.Edge) {
			b.Acknowledge()
		}
	}
}
