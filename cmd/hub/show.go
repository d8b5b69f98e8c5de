package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"petiole/internal/app"
	"petiole/internal/cli"
	"petiole/internal/fleet"
)

func showCommand(f *cli.Flags) *cobra.Command {
	var asJSON bool
	c := &cobra.Command{
		Use:   "show NAME",
		Short: "Show how many of an edge's messages are stored, waiting or lost",
		Long: `Show the ledger of each export of an edge:

  acknowledged = stored at the hub + waiting + lost

Each loss is listed under its cause, and refused publishes beside the sum. NAME may
be a device key, where several edges have one name.`,
		Args: oneName,
		RunE: func(cmd *cobra.Command, args []string) error {
			var r fleet.Report
			if err := f.Do(cmd, doEdges, struct{}{}, &r); err != nil {
				return err
			}
			r.Edges = slices.DeleteFunc(r.Edges, func(e fleet.Edge) bool { return e.Name != args[0] && e.ID != args[0] })
			switch {
			case len(r.Edges) == 0:
				return app.Exit(app.ExitFailure, fmt.Errorf("no edge %q has linked: `%s` lists those that have", args[0], cmd.Parent().CommandPath()))
			case asJSON:
				return cli.WriteJSON(cmd.OutOrStdout(), r.Edges)
			}
			return writeLedgers(cmd.OutOrStdout(), &r)
		},
	}
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

// writeLedgers prints the ledgers of the report's edges.
func writeLedgers(out io.Writer, r *fleet.Report) error {
	var text strings.Builder
	for i := range r.Edges {
		e := &r.Edges[i]
		if i > 0 {
			text.WriteByte('\n')
		}
		fmt.Fprintf(&text, "%s (%s): %s\n", e.Name, e.ID, state(r.Time, e))
		if e.Advice != "" {
			fmt.Fprintln(&text, e.Advice)
		}
		if !e.Online {
			fmt.Fprintln(&text, "The counts are those of its last report. What it has acknowledged since is unknown.")
		}
		for j := range e.Exports {
			writeLedger(&text, r.Time, &e.Exports[j])
		}
	}
	for line := range strings.Lines(text.String()) {
		if _, err := fmt.Fprintln(out, strings.TrimRight(line, " \n")); err != nil {
			return err
		}
	}
	return nil
}

func writeLedger(text *strings.Builder, now time.Time, x *fleet.Export) {
	fmt.Fprintf(text, "\n%s to %s", x.Label(), x.To)
	if x.Retired {
		text.WriteString(" (no longer exported)")
	}
	text.WriteByte('\n')
	w := tabwriter.NewWriter(text, 0, 0, 2, ' ', 0)
	defer w.Flush() // writing to memory cannot fail
	row := func(name string, c fleet.Count) {
		when := ""
		if c.Msgs > 0 && !c.Last.IsZero() {
			when = "last " + fleet.Span(now.Sub(c.Last)) + " ago"
		}
		fmt.Fprintf(w, "  %s\t%s\t%s\n", name, c, when)
	}
	l, older := x.Counts(), x.Epoch == 0 && !x.Retired && x.Ledger == nil // older edges report only their backlog and dropped messages
	lost := l.Lost.Total()
	lost.Unknown, l.Refused.Unknown = lost.Unknown || older, older
	row("acknowledged", fleet.Count{Msgs: l.Acknowledged(), Unknown: lost.Unknown})
	row("stored at the hub", fleet.Count{Msgs: l.Stored, Unknown: older})
	row("waiting", fleet.Count{Msgs: l.Waiting})
	row("lost", fleet.Count{Msgs: lost.Msgs, Unknown: lost.Unknown})
	for cause, c := range l.Lost {
		if c.Msgs > 0 || c.Unknown {
			row("  "+fleet.Cause(cause).Text(), c)
		}
	}
	row("refused", l.Refused)
	if l.Superseded > 0 {
		row("superseded before they were sent", fleet.Count{Msgs: l.Superseded})
	}
}
