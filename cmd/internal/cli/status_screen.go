package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"petiole/internal/base/health"
	"petiole/node/ops/admin"
)

// maxScreenEdges is how many edges a status lists at a terminal. More would push the verdict out of sight.
const maxScreenEdges = 5

// maxNamedEdges is how many edges with the same advice a status names at a terminal.
const maxNamedEdges = 10

// writeScreenStatus prints a status for a terminal: the verdict, the problems, the link, and then the server.
func writeScreenStatus(out io.Writer, st *admin.Status) error {
	st = withFacts(withBoundURLs(st))
	if n := len(st.Troubles()); n > 0 {
		fmt.Fprintf(out, "%s has %s\n", st.Program, count(uint64(n), "problem"))
	} else {
		fmt.Fprintf(out, "%s is well\n", st.Program)
	}
	st.Conditions = foldRuns(st.Conditions)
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
	stated.Conditions = slices.Clone(st.Conditions)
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

// foldRuns replaces each run of edges' conditions that say the same with one, which names its first edges.
func foldRuns(list health.List) health.List {
	advice := func(c health.Condition) string { return strings.TrimPrefix(ConditionText(c), "edge "+c.Edge) }
	folded := health.List{}
	for len(list) > 0 {
		first, names := list[0], []string{list[0].Edge}
		for _, c := range list[1:] {
			alike := c.Severity == first.Severity && c.Shared == first.Shared && advice(c) == advice(first)
			if c.Edge == "" || c.Edge == first.Edge || !alike {
				break
			}
			names = append(names, c.Edge)
		}
		list = list[len(names):]
		if more := len(names) - maxNamedEdges; more > 0 {
			names = names[:maxNamedEdges]
			names[maxNamedEdges-1] += fmt.Sprintf(" and %d more", more)
		}
		if len(names) > 1 {
			first.Text = "edges " + strings.Join(names, ", ") + strings.TrimPrefix(first.Text, "edge "+first.Edge)
		}
		folded.Add(first)
	}
	return folded
}

// FactFirst returns the text of an edge's condition. The texts about a link begin with advice, so it puts the
// title before them.
func FactFirst(c health.Condition) string {
	if !c.OfLink() || strings.Contains(c.Text, c.Title) {
		return c.Text
	}
	return c.Title + ". " + c.Text
}
