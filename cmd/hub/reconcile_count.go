package main

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/fleet/change"
	"petiole/hub/periods"
	"petiole/hub/sinks/sink"
	"petiole/internal/base/retry"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/node"
)

// blockID names a block in each report.
type blockID struct{ account, stream, sink string }

func idOf(b *completeness.Block) blockID { return blockID{b.Account, b.Stream, b.Sink} }

// counts has the result of each block's count. It is nil without --count.
type counts map[blockID]*blockCount

// checkCount refuses flags that do not fit a count.
func (o *reconcileFlags) checkCount(given func(flag string) bool) error {
	switch {
	case given("close") && (o.count || o.refill):
		return usage("give --close without --count and --refill: first count, and then close the gaps that it lists")
	case o.refill && o.AtHub:
		return usage("give --refill or --at-hub, not both")
	case o.refill && o.Pattern == "":
		return usage("--refill needs an edge's name, or '*' for all edges")
	}
	return nil
}

// countAll counts each block that the view shows. Then it gets the periods again, which now have the findings.
func (o *reconcileFlags) countAll(cmd *cobra.Command, f *cli.Flags, v *periodView) (err error) {
	blocks := v.shown()
	if o.refill && len(blocks) > 0 && !slices.ContainsFunc(blocks, func(b completeness.Block) bool { return b.Table != "" }) {
		return usage("--refill needs a sink into PostgreSQL, and these edges export to none")
	}
	v.counts = counts{}
	for i := range blocks {
		b := &blocks[i]
		if v.counts[idOf(b)], err = o.countBlock(cmd, f, b, v); err != nil {
			return err
		}
	}
	v.Report, err = o.await(cmd, f, o.waitLeft(v))
	return err
}

// waitLeft returns what remains of --wait.
func (o *reconcileFlags) waitLeft(v *periodView) time.Duration {
	return time.Duration(o.wait) - time.Since(v.now)
}

// countBlock counts before it refills. So the gaps are on record, even if the table refuses their rows.
func (o *reconcileFlags) countBlock(cmd *cobra.Command, f *cli.Flags, b *completeness.Block, v *periodView) (_ *blockCount, err error) {
	c := &blockCount{Count: &sink.Count{Done: true}}
	if b.Deleted {
		return c, nil
	}
	if b.Sink != "" {
		if c.atHub, err = o.streamPeriods(cmd, f, b, v); err != nil {
			return nil, err
		}
	}
	req := o.countRequest(b, v.Interval)
	req.Midnights, req.ByDay = midnights(v.Interval, v.zone), v.byDay
	if c.Count, err = pollCount(cmd, f, b.Label, req); err != nil {
		return nil, err
	}
	lacksRows := slices.ContainsFunc(c.Tallies, func(t sink.RowTally) bool { return t.Missing > 0 })
	if o.refill && lacksRows {
		req.ID, req.Refill = rand.Text(), true
		c.Count, err = pollCount(cmd, f, b.Label, req)
	}
	return c, err
}

// streamPeriods returns the periods of a sink's stream. After a restore, edges may still be sending what the sink has.
// It waits for them as long as --wait allows.
func (o *reconcileFlags) streamPeriods(cmd *cobra.Command, f *cli.Flags, b *completeness.Block, v *periodView) (edgePeriods, error) {
	atHub := reconcileFlags{Pattern: o.Pattern, Stream: b.Stream, Interval: v.Interval, AtHub: true}
	r := &completeness.Report{}
	err := askHub(cmd, f, completeness.ReportCommand, atHub.Request, r)
	left := o.waitLeft(v)
	if err == nil && left > 0 && awaited(r) != "" {
		r, err = atHub.await(cmd, f, left)
	}
	if err != nil {
		return nil, err
	}
	for i := range r.Blocks {
		if r.Blocks[i].Account == b.Account {
			return periodsByEdge(&r.Blocks[i]), nil
		}
	}
	return edgePeriods{}, nil
}

func (o *reconcileFlags) countRequest(b *completeness.Block, within completeness.Interval) sink.CountRequest {
	req := sink.CountRequest{
		ID: rand.Text(), Account: b.Account, Stream: b.Stream, Pattern: o.Pattern, Interval: within,
		Exact: slices.ContainsFunc(b.Shops, func(s completeness.Shop) bool { return s.Edge == o.Pattern }),
	}
	if b.Table != "" {
		req.Sink = b.Sink
	}
	return req
}

// midnights returns the starts of a range's days after the first. Of a very long range, it returns the latest.
func midnights(v completeness.Interval, zone *time.Location) (list []time.Time) {
	day := v.Since
	if earliest := v.Until.Add(-2 * maxSplit); earliest.After(day) {
		day = earliest
	}
	for day = midnight(day.In(zone), 1); day.Before(v.Until); day = midnight(day, 1) {
		list = append(list, day)
	}
	return list
}

// pollCount asks for a count until it is done, and shows its progress.
func pollCount(cmd *cobra.Command, f *cli.Flags, label string, req sink.CountRequest) (*sink.Count, error) {
	show := cli.ShowStatus(cmd)
	defer show("")
	for {
		c := &sink.Count{}
		if err := askHub(cmd, f, periods.CountCommand, req, c); err != nil && req.Begun {
			return nil, node.Exit(node.ExitFailure, fmt.Errorf("the count of %s was interrupted, so repeat the command: %w", label, err))
		} else if err != nil || c.Done {
			return c, err
		}
		req.Begun = c.Begun
		if c.Begun {
			show(fmt.Sprintf("counting %s: %d%%", label, 100*c.Read/cmp.Or(c.Total, 1)))
			continue
		}
		show("waiting for another count of " + label)
		if !retry.Sleep(cmd.Context(), time.Second) {
			return nil, cmd.Context().Err()
		}
	}
}

// verdict returns the worse of the periods' verdict and that of the counts. Some messages belong to no edge's periods.
func (v *periodView) verdict() error {
	err := verdict(v.Report)
	blocks := v.shown()
	for i := range blocks {
		switch c := v.counts[idOf(&blocks[i])]; {
		case v.counts == nil:
		case c != nil && c.Unsigned > 0:
			return node.Exit(node.ExitNotWell, errors.New(""))
		case err == nil && v.countProblem(&blocks[i]) != "":
			err = node.Exit(node.ExitFailure, errors.New(""))
		}
	}
	return err
}

// countProblem says why a block's count does not cover the range, or returns "".
func (v *periodView) countProblem(b *completeness.Block) string {
	switch c := v.counts[idOf(b)]; {
	case v.counts == nil:
		return ""
	case c == nil:
		return "not counted, because it has only just appeared: repeat the command"
	case b.Deleted: // it has no sink, so nothing can lack rows
		return ""
	case c.Problem != "":
		return "not counted: " + c.Problem
	case !c.Trimmed.IsZero():
		return fmt.Sprintf("not counted before %s: stream %s has removed those messages", v.short(c.Trimmed), b.Stream)
	}
	return v.takenProblem(b)
}

// takenProblem names the edges whose messages a restore or a deletion has taken from a block's stream, or returns "".
func (v *periodView) takenProblem(b *completeness.Block) string {
	var edges []string
	for _, row := range v.sheet(b) {
		cancellations := row.Edge == "" && plan.NamesReceipts(b.Stream) // nobody can send them again, and a restored hub has its own alarm
		if row.taken && !cancellations {
			edges = append(edges, row.edgeText())
		}
	}
	if len(edges) == 0 {
		return ""
	}
	const format = "not counted for %s: a restore or a deletion has taken messages from before %s out of stream %s; " +
		"count again once the edges have sent them again, or check the rows against another record"
	return fmt.Sprintf(format, change.Names(slices.Compact(edges)), v.short(v.counts[idOf(b)].Rewound), b.Stream)
}
