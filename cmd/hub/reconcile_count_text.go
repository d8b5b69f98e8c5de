package main

import (
	"encoding/csv"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"petiole/hub/sink"
	"petiole/internal/escape"
	"petiole/internal/fleet"
	"petiole/internal/fleet/book"
)

// countRow is a line of a count's CSV. Without a table, the numbers after Messages are nil.
type countRow struct {
	Name       string    `json:"name"` // as in [periodRow]
	Edge       string    `json:"edge"` // empty for messages that name none
	Since      time.Time `json:"since"`
	Until      time.Time `json:"until"`
	Messages   uint64    `json:"messages"`
	Rows       *uint64   `json:"rows"`
	Duplicates *uint64   `json:"duplicates"`
	Missing    *uint64   `json:"missing"`
	NoData     *uint64   `json:"no_data"`
	Refilled   uint64    `json:"refilled,omitempty"`
	Sink       string    `json:"sink,omitempty"` // as in [periodRow]
}

// countRows yields a row for each edge and day, also for those without messages. It leaves out days that were not counted.
func (v *periodView) countRows(yield func(countRow) bool) {
	cuts := []time.Time{v.Since, v.Until}
	if v.byDay {
		cuts = slices.Insert(cuts, 1, v.midnights()...)
	}
	ambiguous := v.ambiguous()
	for _, b := range v.shown() {
		c := v.counts[idOf(&b)]
		if c == nil || c.Problem != "" {
			continue
		}
		tallies := c.Tallies
		for _, edge := range countedEdges(&b, c) {
			for i, since := range cuts[:len(cuts)-1] {
				var t sink.Tally
				if len(tallies) > 0 && tallies[0].Edge == edge && tallies[0].Since.Equal(since) {
					t, tallies = tallies[0], tallies[1:]
				} else if !cuts[i+1].After(c.Trimmed) {
					continue
				}
				row := countRow{Name: rowName(&b), Edge: edge, Since: since.In(v.zone), Until: cuts[i+1].In(v.zone), Messages: t.Messages, Refilled: t.Refilled}
				if c.Compared {
					row.Rows, row.Duplicates, row.Missing, row.NoData = &t.Rows, &t.Duplicates, &t.Missing, &t.NoData
				}
				if ambiguous {
					row.Sink = b.Sink
				}
				if !yield(row) {
					return
				}
			}
		}
	}
}

// countedEdges returns the sorted names of the edges that have periods or messages.
func countedEdges(b *book.Block, c *sink.Count) (edges []string) {
	for i := range b.Shops {
		edges = append(edges, b.Shops[i].Edge)
	}
	for i := range c.Tallies {
		edges = append(edges, c.Tallies[i].Edge)
	}
	slices.Sort(edges)
	return slices.Compact(edges)
}

// writeProblemsBesideCounts prints the whole answer if it is not well, because a count's CSV has no states.
func (v *periodView) writeProblemsBesideCounts(out io.Writer) error {
	if v.verdict() == nil {
		return nil
	}
	return v.writeText(out)
}

func (v *periodView) writeCountCSV(out io.Writer) error {
	w := csv.NewWriter(out)
	number := func(n *uint64) string {
		if n == nil {
			return ""
		}
		return strconv.FormatUint(*n, 10)
	}
	header := []string{"name", "edge", "since", "until", "messages", "rows", "duplicates", "missing", "no_data"}
	if v.ambiguous() {
		header = append(header, "sink")
	}
	_ = w.Write(header) // w keeps the error
	for r := range v.countRows {
		cells := []string{
			cell(&r.Name), cell(&r.Edge), r.Since.Format(time.RFC3339Nano), r.Until.Format(time.RFC3339Nano),
			number(&r.Messages), number(r.Rows), number(r.Duplicates), number(r.Missing), number(r.NoData), cell(&r.Sink),
		}
		_ = w.Write(cells[:len(header)])
	}
	w.Flush()
	return w.Error()
}

// writeCount prints the sums of a block's count, if it has one.
func (v *periodView) writeCount(out io.Writer, b *book.Block) {
	c := v.counts[idOf(b)]
	if c == nil || c.Problem != "" {
		return
	}
	var sum sink.Tally
	var unlisted uint64 // missing rows of edges without periods
	for _, t := range c.Tallies {
		sum.Add(t)
		if t.Missing > 0 && !slices.ContainsFunc(b.Shops, func(s book.Shop) bool { return s.Edge == t.Edge }) {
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
	add(sum.Duplicates, ", "+fleet.Plural(sum.Duplicates, "duplicate", "duplicates"))
	add(sum.Missing, ", "+fleet.Number(sum.Missing)+" missing")
	add(sum.Missing-c.Unsigned, " ("+fleet.Number(sum.Missing-c.Unsigned)+" signed for)")
	add(sum.NoData, "\ntotals omit "+fleet.Plural(sum.NoData, "row", "rows")+" without `data`: the column `raw` has the payload")
	add(unlisted, "\nno period shows "+fleet.Plural(unlisted, "missing row", "missing rows")+", because no edge has exported them directly: use '*' with --refill")
	add(c.Unnamed, "\nthe count omits "+fleet.Plural(c.Unnamed, "message", "messages")+" without an edge's name")
	add(c.Holes, fmt.Sprintf("\nthe count cannot see %s that stream %s has removed since the period began", fleet.Plural(c.Holes, "message", "messages"), escape.Line(b.Stream)))
	fmt.Fprintln(out, line)
}
