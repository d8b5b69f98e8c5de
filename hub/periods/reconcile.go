// Package periods serves `hub reconcile`. It joins the completeness logs of all clusters with the periods that the sinks
// have written.
package periods

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
	"petiole/hub/sinks/sink"
	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/nats/access/accounts"
	"petiole/node/ops/admin"
)

// Service runs the commands.
type Service struct {
	// Scope is nil at a node that accepts no edges.
	Scope commands.Periods
	// History records sign-offs. It is set together with Scope.
	History *registry.Registry
	// Statements asks all clusters.
	Statements func(context.Context, completeness.Query) completeness.Answer
	// Sinks returns a block for each matching sink that has periods, and why clusters have not answered. It may be nil.
	Sinks func(ctx context.Context, req completeness.Request) (blocks []completeness.Block, silent map[string]string)
	// Count begins or polls a count at the stream's leader. It returns nil if that does not answer.
	Count func(context.Context, sink.CountRequest) *sink.Count
	// Fleet returns the judged report on this cluster's edges, or false if there is none.
	Fleet func() (fleet.Report, bool)
	Log   *slog.Logger
}

// Commands lists the package's admin commands.
func (s *Service) Commands() commands.Table {
	t := commands.Table{}
	t.Add(admin.Viewer, commands.Typed(s.report), completeness.ReportCommand)
	t.Add(admin.Admin, commands.Typed(s.close), CloseCommand)
	t.Add(admin.Admin, commands.Typed(s.count), CountCommand)
	return t
}

const (
	// scanWait lets the completeness logs see an edge that has just linked, or a computer that has just been revoked.
	scanWait = 2500 * time.Millisecond
	// freshWait covers a scan that sees a new link, the edge's report, and the scan that accepts its watermark.
	freshWait = 6 * time.Second
	// maxFreshWait applies while watermarks keep arriving, as from a large fleet at a busy hub.
	maxFreshWait = 20 * time.Second
)

// pollPause returns the pause between two readings of n completeness logs. Many cost much, so they are read once for each scan.
func pollPause(n int) time.Duration {
	return min(max(time.Duration(n)*time.Millisecond, time.Second/2), 2*time.Second)
}

func (s *Service) report(ctx context.Context, req completeness.Request) (*completeness.Report, error) {
	r, _, err := s.gather(ctx, req, req.Since)
	return r, err
}

// gather returns the report, and the statements behind it by name. from is [completeness.Query.From].
func (s *Service) gather(ctx context.Context, req completeness.Request, from time.Time) (*completeness.Report, [][]completeness.Statement, error) {
	now := completeness.Stamp(time.Now())
	req.Since, req.Until = completeness.Stamp(req.Since), cmp.Or(completeness.Stamp(req.Until), now)
	if !req.Since.Before(req.Until) {
		return nil, nil, commands.Usage("the range is empty: it must begin before %s", req.Until.Format(time.RFC3339))
	}
	r := &completeness.Report{Interval: req.Interval}
	q := completeness.Query{Stream: req.Stream, Pattern: req.Pattern, From: completeness.Stamp(from), Until: req.Until}
	if req.Fresh {
		q.Fresh = req.Within(completeness.Interval{Until: now}).Until
	}
	var groups [][]completeness.Statement
	var answer completeness.Answer
	for expected := 0; ; {
		r.Time = completeness.Stamp(time.Now())
		answer = s.Statements(ctx, q)
		groups, r.Silent = completeness.ByName(answer.Statements), answer.Silent
		if moved := unjoinable(groups, q.Whole); len(moved) > 0 {
			q.Whole = slices.Concat(q.Whole, moved)
			continue
		}
		r.Blocks = streamBlocks(groups, req.Interval)
		before, wait := expected, freshWait
		expected = expectedWatermarks(r.Blocks, now)
		if expected < before {
			wait = maxFreshWait
		} else if slices.ContainsFunc(r.Blocks, func(b completeness.Block) bool { return awaitsSite(b, now) }) {
			wait = 2 * freshWait // the question crosses two links
		}
		unscanned := time.Since(now) < scanWait && (len(groups) == 0 || slices.ContainsFunc(r.Blocks, stalls))
		if !req.Fresh || expected == 0 && !unscanned || time.Since(now) >= wait || !retry.Sleep(ctx, pollPause(len(groups))) {
			break
		}
	}
	if !req.AtHub && s.Sinks != nil {
		sinks, silent := s.Sinks(ctx, req)
		r.Blocks = withSinks(r.Blocks, sinks, req.Interval)
		if len(silent) > 0 {
			maps.Copy(silent, r.Silent)
			r.Silent = silent
		}
	}
	r.Blocks = slices.DeleteFunc(r.Blocks, func(b completeness.Block) bool { return len(b.Shops) == 0 || !b.HasSink(req.Sink) })
	showOmissions(r, answer.Omissions, req.Pattern)
	return r, groups, ctx.Err()
}

// unjoinable returns the edges that need their whole completeness logs, apart from those for which these were asked.
func unjoinable(groups [][]completeness.Statement, asked []string) (edges []string) {
	for _, statements := range groups {
		if edge := statements[0].Edge; !completeness.Joinable(statements) && !slices.Contains(asked, edge) {
			edges = append(edges, edge)
		}
	}
	return edges
}

// streamBlocks returns a block for each stream, with the periods at the hub that overlap an interval.
func streamBlocks(groups [][]completeness.Statement, within completeness.Interval) (blocks []completeness.Block) {
	for _, statements := range groups {
		name := statements[0].Name
		if n := len(blocks); n == 0 || blocks[n-1].Account != name.Account || blocks[n-1].Stream != name.Stream {
			label := "stream " + accounts.Label(name.Account, name.Stream)
			blocks = append(blocks, completeness.Block{Account: name.Account, Stream: name.Stream, Label: label, Deleted: true})
		}
		shop := completeness.Shop{Edge: name.Edge, Site: slices.ContainsFunc(statements, func(s completeness.Statement) bool { return s.Site })}
		shop.Unexported = slices.ContainsFunc(statements, func(s completeness.Statement) bool { return s.Unexported })
		shop.Started = slices.MinFunc(statements, func(a, b completeness.Statement) int { return a.Started.Compare(b.Started) }).Started
		for i := range statements {
			if undue := statements[i].Undue; undue.Until.After(shop.Undue.Until) && undue.Overlaps(within) {
				shop.Undue = undue
			}
		}
		shop.Drops = completeness.DropsWithin(statements, within)
		shop.Periods = slices.DeleteFunc(completeness.Periods(statements), func(p completeness.Period) bool { return !p.Overlaps(within) })
		if shop.Waits() {
			shop.Delay = completeness.DelayOf(statements)
		}
		b := &blocks[len(blocks)-1]
		b.Shops = append(b.Shops, shop)
		b.Deleted = b.Deleted && !slices.ContainsFunc(statements, func(s completeness.Statement) bool { return !s.Deleted })
	}
	return blocks
}

// stalls reports whether an edge waits for more than its next watermark.
func stalls(b completeness.Block) bool {
	return slices.ContainsFunc(b.Shops, func(s completeness.Shop) bool { return s.Waits() && !s.Delay.Brief })
}

// expectedWatermarks counts the linked edges that should soon answer for an earlier time.
func expectedWatermarks(blocks []completeness.Block, asked time.Time) (n int) {
	for _, b := range blocks {
		for _, s := range b.Shops {
			if answersSoon(s, asked) {
				n++
			}
		}
	}
	return n
}

func answersSoon(s completeness.Shop, asked time.Time) bool {
	return s.Delay.Brief && slices.ContainsFunc(s.Periods, func(p completeness.Period) bool { return p.State == completeness.Waiting && p.Since.Before(asked) })
}

func awaitsSite(b completeness.Block, asked time.Time) bool {
	return slices.ContainsFunc(b.Shops, func(s completeness.Shop) bool { return s.Site && answersSoon(s, asked) })
}

// withSinks puts the blocks of sinks in the place of their streams.
func withSinks(streams, sinks []completeness.Block, within completeness.Interval) []completeness.Block {
	distinguish(sinks)
	for _, stream := range streams {
		sunk := false
		for i := range sinks {
			if b := &sinks[i]; b.Account == stream.Account && b.Stream == stream.Stream {
				b.Shops, sunk = completeShops(b.Shops, stream.Shops, within), true
			}
		}
		if !sunk {
			sinks = append(sinks, stream)
		}
	}
	slices.SortFunc(sinks, func(a, b completeness.Block) int {
		return cmp.Or(cmp.Compare(a.Account, b.Account), cmp.Compare(a.Stream, b.Stream), cmp.Compare(a.Sink, b.Sink))
	})
	return sinks
}

// distinguish adds the sinks' names to equal labels, as of tables in two databases.
func distinguish(sinks []completeness.Block) {
	uses := map[string]int{}
	for _, b := range sinks {
		uses[b.Label]++
	}
	for i := range sinks {
		if b := &sinks[i]; uses[b.Label] > 1 {
			b.Label += " of sink " + b.Sink
		}
	}
}

// completeShops adds the edges that a sink has not written yet, and says what each waits for.
func completeShops(written, atHub []completeness.Shop, within completeness.Interval) []completeness.Shop {
	byName := make(map[string]completeness.Shop, len(atHub))
	for _, s := range written {
		byName[s.Edge] = s
	}
	for _, hub := range atHub {
		s, known := byName[hub.Edge]
		if !known {
			s = completeness.Shop{Edge: hub.Edge, Periods: []completeness.Period{{Since: within.Since, State: completeness.Waiting}}}
		}
		s.Site, s.Unexported = hub.Site, hub.Unexported
		s.Started, s.Undue, s.Drops = hub.Started, hub.Undue, hub.Drops
		if s.Waits() {
			s.Delay = cmp.Or(hub.Delay, completeness.Delay{Text: "the sink has not written it yet"})
		}
		byName[hub.Edge] = s
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b completeness.Shop) int { return cmp.Compare(a.Edge, b.Edge) })
}
