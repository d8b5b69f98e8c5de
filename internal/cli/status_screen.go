package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"petiole/internal/health"
	"petiole/internal/ops/admin"
)

// maxScreenEdges is how many edges a status lists at a terminal. More would push the verdict out of sight.
const maxScreenEdges = 5

// writeScreenStatus prints a status for a terminal: the verdict, the problems, the link, and then the server.
func writeScreenStatus(out io.Writer, st *admin.Status) error {
	st = withFacts(withBoundURLs(st))
	if n := len(st.Troubles()); n > 0 {
		fmt.Fprintf(out, "%s has %s\n", st.Program, count(uint64(n), "problem"))
	} else {
		fmt.Fprintf(out, "%s is well\n", st.Program)
	}
	writeConditions(out, st)
	fmt.Fprintln(out)

	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	row := rowsTo(w)
	writeLinkRows(row, st)
	if st.Edges != nil && len(st.Edges.Edges) > maxScreenEdges {
		row("", "`hub edges` lists them")
	} else {
		writeEdgeRows(row, st)
	}
	writeServerRows(row, st)
	writeCluster(w, st)
	return w.Flush()
}

// withFacts returns a copy of a status, in which the problems of edges have the text of [FactFirst].
func withFacts(st *admin.Status) *admin.Status {
	stated := *st
	stated.Conditions = slices.Clone(st.AllConditions())
	for i, c := range stated.Conditions {
		about := "edge " + c.Edge
		if c.Edge == "" { // the program's own link
			about, _, _ = strings.Cut(c.Text, ": ")
		}
		ofLink := strings.HasPrefix(about, "edge ") || about == "link to head office"
		if advice, ok := strings.CutPrefix(c.Text, about+": "); ok && ofLink {
			c.Text = advice
			stated.Conditions[i].Text = about + ": " + FactFirst(c)
		}
	}
	return &stated
}

// FactFirst returns the text of an edge's condition. The texts about a link begin with advice, so it puts the
// title before them.
func FactFirst(c health.Condition) string {
	if !c.OfLink() || strings.Contains(c.Text, c.Title) {
		return c.Text
	}
	return c.Title + ". " + c.Text
}
