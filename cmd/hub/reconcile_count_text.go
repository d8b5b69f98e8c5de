package main

import (
	"encoding/csv"
	"fmt"
	"io"
	"slices"
	"time"

	"petiole/hub/fleet/change"
	"petiole/hub/sinks/sink"
	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
)

// writeProblemsBesideCounts prints the whole answer if it is not well, because the sheet has no remedies.
// It also does so if the stream has removed messages that may belong to the sheet.
func (v *periodView) writeProblemsBesideCounts(out io.Writer) error {
	holes := false
	for _, c := range v.counts {
		holes = holes || c.Holes > 0
	}
	if v.verdict() == nil && !holes {
		return nil
	}
	return v.writeText(out)
}

func (v *periodView) writeCountCSV(out io.Writer) error {
	w, ambiguous := csv.NewWriter(out), v.ambiguous()
	write := func(first []string, sinkName string, last ...string) {
		if ambiguous {
			first = append(first, sinkName)
		}
		_ = w.Write(append(first, last...)) // w keeps the error
	}
	write([]string{"name", "edge", "since", "until", "messages", "rows", "duplicates", "missing", "no_data"}, "sink",
		"state", "reason", "acknowledged", "lost", "deleted", "corrected", "erased", "doubled", "extra")
	for r := range v.countRows {
		first := []string{
			cell(&r.Name), cell(&r.Edge), r.Since.Format(time.RFC3339Nano), r.Until.Format(time.RFC3339Nano),
			r.Messages.String(), r.Rows.String(), r.Duplicates.String(), r.Missing.String(), r.NoData.String(),
		}
		write(first, cell(&r.Sink), string(r.State), cell(r.Reason), r.Acknowledged.String(), r.Lost.String(),
			r.Deleted.String(), r.Corrected.String(), r.Erased.String(), r.Doubled.String(), r.Extra.String())
	}
	w.Flush()
	return w.Error()
}

// writeCount prints the sums of a block's count, if it has one.
func (v *periodView) writeCount(out io.Writer, b *completeness.Block) {
	c := v.counts[idOf(b)]
	if c == nil || c.Problem != "" {
		return
	}
	if b.Deleted {
		fmt.Fprintln(out, "not counted, because the stream does not exist")
		return
	}
	var extra uint64
	var inDoubt []string
	for _, row := range v.sheet(b) {
		extra += uint64(max(row.Extra.n, 0))
		if row.inDoubt {
			inDoubt = append(inDoubt, row.edgeText())
		}
	}
	var sum sink.RowTally
	var unlisted uint64 // missing rows of edges without periods
	for _, t := range c.Tallies {
		sum.Add(t)
		if t.Missing > 0 && !slices.ContainsFunc(b.Shops, func(s completeness.Shop) bool { return s.Edge == t.Edge }) {
			unlisted += t.Missing
		}
	}
	line := "counted " + fleet.Plural(sum.Messages, "message", "messages")
	add := func(n uint64, text string) {
		if n > 0 {
			line += text
		}
	}
	if c.Compared {
		line += ": " + fleet.Plural(sum.Rows, "row", "rows")
	}
	add(sum.Refilled, ", "+fleet.Number(sum.Refilled)+" of them written again")
	add(extra, ", "+fleet.Number(extra)+" of them without a message")
	add(sum.Duplicates, ", "+fleet.Plural(sum.Duplicates, "duplicate", "duplicates"))
	add(sum.Deleted, ", "+fleet.Number(sum.Deleted)+" deleted on purpose")
	add(sum.Missing, ", "+fleet.Number(sum.Missing)+" missing")
	add(sum.Missing-c.Unsigned, " ("+fleet.Number(sum.Missing-c.Unsigned)+" signed for)")
	add(c.Vanished, "\nno refill writes "+fleet.Plural(c.Vanished, "missing row", "missing rows")+" that someone had corrected: "+
		"copy them from a backup of the database, or delete their records in petiole_changes to get the originals")
	add(sum.Doubled, "\ntotals may have "+fleet.Plural(sum.Doubled, "sale", "sales")+" twice: a row has the Nats-Msg-Id of a changed row, but other content")
	add(sum.NoData, "\ntotals omit "+fleet.Plural(sum.NoData, "row", "rows")+" without `data`: the column `raw` has the payload")
	add(unlisted, "\nno period shows "+fleet.Plural(unlisted, "missing row", "missing rows")+", because no edge has exported them directly: use '*' with --refill")
	add(c.Unnamed, "\nthe count omits "+fleet.Plural(c.Unnamed, "message", "messages")+" without an edge's name")
	add(c.Holes, fmt.Sprintf("\nthe count cannot see %s that stream %s has removed since the period began", fleet.Plural(c.Holes, "message", "messages"), escape.Line(b.Stream)))
	fmt.Fprintln(out, line)
	if len(inDoubt) > 0 {
		fmt.Fprintln(out, doubtAdvice(slices.Compact(inDoubt), c.Compared))
	}
}

// doubtAdvice follows the number of the stream's holes. It explains the lines of some edges that these put in doubt.
func doubtAdvice(edges []string, hasTable bool) string {
	if !hasTable {
		return "so `acknowledged` is unknown: take it from the sheet of a table, if the stream has one"
	}
	return "rows of " + escape.Line(change.Names(edges)) + " lack a message, so `acknowledged` and `extra` are unknown there. " +
		"If another table's erasure or a person has removed it, update the row in this table with a reason, and run `hub erase REASON --yes`"
}
