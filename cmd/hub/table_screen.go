package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"petiole/internal/cli"
	"petiole/internal/fleet"
)

// writeScreenTable prints one row for each edge, with its problems below.
func writeScreenTable(out io.Writer, r *fleet.Report, edges []fleet.Edge) error {
	var table strings.Builder // a line without cells would end the columns, so the problems are added afterwards
	w := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "EDGE\tSTATE\tWAITING\tLAST MESSAGE\tVERSION")
	for i := range edges {
		e := &edges[i]
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", e.Title(), state(r.Time, e), waitingCell(e), lastCell(r.Time, e), versionCell(r.Rollout, e))
	}
	if err := w.Flush(); err != nil {
		return err
	}
	rows := strings.Split(table.String(), "\n")
	fmt.Fprintln(out, rows[0])
	for i := range edges {
		fmt.Fprintln(out, rows[i+1])
		cli.WriteLines(out, "  ", screenLines(r.Time, &edges[i]))
	}
	return nil
}

// waitingCell sums the backlogs. An edge without a link may have collected more since its last report.
func waitingCell(e *fleet.Edge) string {
	var n uint64
	for i := range e.Exports {
		n += e.Exports[i].Waiting
	}
	switch {
	case n > 0 && e.Online:
		return fleet.Number(n)
	case n > 0:
		return "at least " + fleet.Number(n)
	case e.State == fleet.Silent:
		return "unknown"
	}
	return "-"
}

func lastCell(now time.Time, e *fleet.Edge) string {
	if len(e.Exports) == 0 {
		return "-"
	}
	latest := slices.MaxFunc(e.Exports, func(a, b fleet.Export) int { return a.LastMessage.Compare(b.LastMessage) })
	return latest.LastText(now)
}

// screenLines returns the texts of the wide table's column TO DO, each with its fact first.
func screenLines(now time.Time, e *fleet.Edge) []string {
	lines := furtherLines(now, e)
	if e.Advice != "" && !e.Shared {
		lines = slices.Insert(lines, 0, e.Advice)
	}
	for _, c := range e.Conditions.Failing() {
		if i := slices.Index(lines, c.Text); i >= 0 {
			lines[i] = cli.FactFirst(c)
		}
	}
	return lines
}
