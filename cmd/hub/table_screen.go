package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"petiole/cmd/internal/cli"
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
	for i := 0; i < len(edges); {
		run := 1 + sameAdvice(edges[i:])
		for j := i; j < i+run; j++ {
			lines := screenLines(r.Time, &edges[j])
			if j > i {
				lines = lines[1:]
			} else if run > 1 {
				lines[0] += " The same goes for the next " + fleet.Plural(uint64(run-1), "edge", "edges") + "."
			}
			fmt.Fprintln(out, rows[j+1])
			cli.WriteLines(out, "  ", lines)
		}
		i += run
	}
	return nil
}

// sameAdvice counts the edges directly after the first that repeat its advice.
func sameAdvice(edges []fleet.Edge) (n int) {
	for i := range edges {
		if e := &edges[i]; e.Advice == "" || e.Shared || e.Advice != edges[0].Advice {
			break
		}
		n = i
	}
	return n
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
