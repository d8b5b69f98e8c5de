package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// importLag returns the table cells for what an import lacks: the number of messages, and the age
// of the oldest.
func importLag(now time.Time, im *fleet.Import) string {
	lacks, oldest := "-", "-"
	if im.Lacks > 0 {
		lacks = fleet.Number(im.Lacks)
	}
	if lag := im.Lag(now); lag > 0 {
		oldest = fleet.Span(lag)
	}
	return lacks + "\t" + oldest
}

// importCells returns the cells of an import in the table of `hub edges`.
func importCells(now time.Time, im *fleet.Import) string {
	state := im.State()
	if im.Pending > 0 {
		state += ", " + fleet.Number(im.Pending) + " pending"
	}
	if im.Lost > 0 {
		state += ", " + fleet.Number(im.Lost) + " lost"
	}
	return fmt.Sprintf("import %s (%s)\t%s\t-\t-\t-", im.Label(), state, importLag(now, im))
}

// importProblems returns the import's problem or else fallback, and what may keep its messages from devices.
// The edge reports that for all its imports together.
func importProblems(e *fleet.Edge, im *fleet.Import, fallback string) string {
	text := cmp.Or(im.Problem(), fallback)
	if plan.HasKeys(im.Stream) { // it cannot have `deliver`
		return text
	}
	if e.Conditions.Failing().Has(health.DeliveryLost) {
		text += "; the edge has lost messages before their delivery: see `hub status`"
	}
	if e.Reported.List().Has(health.MQTTWaiting) {
		text += "; messages wait for absent MQTT clients: see `edge mqtt sessions` there"
	}
	return strings.TrimPrefix(text, "; ")
}

// writeImports prints the table of `hub edges --import`: which edges have all messages of a stream.
// Those that do not come first.
func writeImports(out io.Writer, now time.Time, edges []fleet.Edge, stream string) error {
	var lacking, without, current []*fleet.Edge
	for i := range edges {
		switch e, im := &edges[i], edges[i].Import(stream); {
		case e.Stranger || e.State == fleet.Revoked:
		case im == nil || im.Removed:
			without = append(without, e)
		case im.Current && im.Stale == "":
			current = append(current, e)
		default:
			lacking = append(lacking, e)
		}
	}
	if len(lacking)+len(current) == 0 {
		_, err := fmt.Fprintf(out, "no listed edge imports %s; the stream of a bucket NAME is KV_NAME, and that of an object store OBJ_NAME\n", stream)
		return err
	}
	fmt.Fprintf(out, "%s: %d current, %d not current, %d without this import\n", stream, len(current), len(lacking), len(without))
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "EDGE\tSTATE\tIMPORT\tLACKS\tOLDEST\tPENDING\tPROBLEM")
	for _, e := range slices.Concat(lacking, without, current) {
		cells := []string{e.Name, state(now, e), "none", "-\t-", "-", ""}
		if e.Plan != nil && e.Plan.State != plan.Applied { // the row describes the import that the edge has, which may have another filter
			cells[5] = "it has not applied its latest plan"
		}
		if im := e.Import(stream); im != nil {
			cells[2], cells[3], cells[5] = im.State(), importLag(now, im), importProblems(e, im, cells[5])
			if im.Pending > 0 {
				cells[4] = fleet.Number(im.Pending)
			}
		}
		cells[5] = cmp.Or(cells[5], "-")
		fmt.Fprintln(w, strings.Join(cells, "\t"))
	}
	return w.Flush()
}
