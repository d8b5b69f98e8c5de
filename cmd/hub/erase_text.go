package main

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"petiole/hub/commands/erase"
	"petiole/internal/fleet"
)

// write prints the report. It leaves out the reason, which the caller has typed.
func (r *erasureReport) write(out io.Writer) error {
	hasRows, unmarked := false, false
	for i := range r.Tables {
		t := &r.Tables[i]
		hasRows = hasRows || t.Rows > 0
		unmarked = unmarked || t.Unmarked > 0
		for _, line := range t.headlines() {
			fmt.Fprintf(out, "%s: %s\n", t.Label, line)
		}
		if t.Rows == 0 {
			continue
		}
		if err := t.writeCopies(out, r.Time); err != nil {
			return err
		}
		fmt.Fprintln(out, t.completeness(r.Time))
	}
	for _, name := range r.Silent {
		fmt.Fprintf(out, "%s does not answer, and may have further copies: repeat the command, or see `hub status`\n", name)
	}
	if hasRows {
		fmt.Fprintf(verbatim(out), "Still yours: %s.\n", listInWords(r.Yours))
	}
	if unmarked {
		fmt.Fprintln(out, "Back up the database before you add --yes, because the hub cannot write these rows again afterwards.")
	}
	return nil
}

// headlines say what has become of the table's messages at the hub.
func (t *erasedTable) headlines() (lines []string) {
	rows := fleet.Plural(t.Rows, "row", "rows")
	switch {
	case t.Rows == 0:
	case t.Unmarked == t.Rows:
		lines = append(lines, rows+"; nothing is erased yet: add --yes")
	case t.Unmarked > 0:
		lines = append(lines, fmt.Sprintf("%s, %s of them not erased yet: add --yes", rows, fleet.Number(t.Unmarked)))
	case t.Overwritten && t.Messages == 1:
		lines = append(lines, fmt.Sprintf("%s; 1 message of stream %s is overwritten", rows, t.Stream))
	case t.Overwritten:
		lines = append(lines, fmt.Sprintf("%s; %s messages of stream %s are overwritten", rows, fleet.Number(t.Messages), t.Stream))
	case t.Waits != "":
		lines = append(lines, fmt.Sprintf("%s; the erasure waits for %s", rows, t.Waits))
	}
	if len(t.Doubles) > 0 {
		lines = append(lines, "later rows have the Nats-Msg-Id of an erased one, and may name the customer: change or delete them with this reason, "+
			"and add --yes; for another sale, SET data = data is enough. Their `id`: "+strings.Join(t.Doubles, ", "))
	}
	if t.Lost > 0 {
		lines = append(lines, fmt.Sprintf("it has lost the erasure of %s, as after a restore of the database: repeat your SQL, and add --yes; "+
			"if no row needs it, add --forget", fleet.Plural(t.Lost, "row", "rows")))
	}
	if t.Forgotten {
		lines = append(lines, "the hub has forgotten the lost erasure")
	}
	if t.Problem != "" {
		lines = append(lines, t.Problem)
	}
	return lines
}

func (t *erasedTable) writeCopies(out io.Writer, now time.Time) error {
	if len(t.Copies) == 0 {
		return nil
	}
	table := tabwriter.NewWriter(verbatim(out), 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "EDGE\tITS COPIES")
	for _, c := range t.Copies {
		fmt.Fprintf(table, "%s\t%s\n", c.Edge, copiesText(&c, now))
	}
	return table.Flush()
}

func copiesText(c *erase.Copies, now time.Time) (text string) {
	switch c.State {
	case erase.Gone:
		if c.Replaced {
			return "gone from its present computer"
		}
		return "gone"
	case erase.Expiring:
		text = "go by " + shortTime(c.Due, now) + ", if it runs"
	case erase.Overdue:
		text = "due since " + shortTime(c.Due, now)
	case erase.Yours:
		text = "are yours to erase, because " + c.Why
	case erase.Staying:
		text = "stay, because " + c.Why
	default:
		text = "unknown, because " + c.Why
	}
	if !c.Unlinked.IsZero() {
		text += "; no link since " + shortTime(c.Unlinked, now)
	}
	return text
}

// completeness says which sales the erasure may have missed, because they have no row yet.
func (t *erasedTable) completeness(now time.Time) string {
	if t.Complete.Unix() <= 0 {
		return "The hub cannot say how far the table is complete: see `hub reconcile`. A sale without a row is not erased."
	}
	text := "The table is complete up to " + shortTime(t.Complete, now)
	if t.Gaps > 0 {
		text += ", apart from the gaps that `hub reconcile` lists for " + fleet.Plural(t.Gaps, "edge", "edges")
	}
	text += "."
	switch n := len(t.Awaited); {
	case n == 1:
		text += " Erase again once " + t.Awaited[0] + " has delivered."
	case n > 1:
		text += fmt.Sprintf(" Erase again once %s and %s more have delivered.", t.Awaited[0], fleet.Number(uint64(n-1)))
	}
	return text
}

// listInWords joins three or more items.
func listInWords(items []string) string {
	last := len(items) - 1
	return strings.Join(items[:last], ", ") + ", and " + items[last]
}
