package cli

import (
	"errors"
	"fmt"
	"io"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/internal/fleet/sources"
	"petiole/node"
	"petiole/node/ops/admin"
)

// SourcesCommand returns `edge sources`. A hub adds the edge's name as an argument, and needs the time fetch to ask it.
func SourcesCommand(f *Flags, fetch time.Duration) *cobra.Command {
	var q sources.Request
	var asJSON bool
	c := &cobra.Command{
		Use:   "sources",
		Short: "List the machines behind an edge, or forget some",
		Long: `List the sources of each export that has a rule or expect_each, the failing ones first.
A source is a subject, followed by the value of the rule's by=.

Forget a source to end its alarm and its held values. The edge learns it again if it returns.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			name := admin.SourcesCommand
			if q.Forget != "" {
				name = admin.ForgetSourcesCommand
			} else if cmd.Flags().Changed("forget") {
				return node.Exit(node.ExitUsage, errors.New("--forget: name a source, or a pattern such as 'plant.m07*'"))
			}
			if len(args) > 0 {
				q.Edge = args[0]
			}
			ctx, cancel := admin.WithPatience(cmd.Context(), fetch+CommandTimeout)
			defer cancel()
			var l sources.Listing
			if err := f.DoContext(ctx, cmd, name, q, &l); err != nil {
				return err
			}
			for _, to := range l.Private {
				fmt.Fprintf(cmd.ErrOrStderr(), "%s: the rule for %s hides its subjects with tokens=; for its sources, run `edge sources` there\n", f.kind(), escape.Line(to))
			}
			switch {
			case q.Forget != "" && l.Forgotten == 0:
				return fmt.Errorf("no source matches %q: without --forget, the command lists them", q.Forget)
			case asJSON:
				return WriteJSON(cmd.OutOrStdout(), l)
			}
			return writeSources(cmd.OutOrStdout(), &l)
		},
	}
	c.Flags().StringVar(&q.Forget, "forget", "", "forget the sources that match this `pattern`, in which * is any text")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

func writeSources(out io.Writer, l *sources.Listing) error {
	ago := func(t time.Time) string {
		if t.IsZero() {
			return "never"
		}
		return fleet.Span(l.Time.Sub(t)) + " ago"
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	switch {
	case l.Forgotten > 0:
		fmt.Fprintf(w, "sources forgotten: %d\n", l.Forgotten)
	case len(l.Sources) > 0:
		fmt.Fprintln(w, "EXPORT\tSOURCE\tLAST MESSAGE\tLAST USABLE\tSTATE")
	case len(l.Private) == 0:
		fmt.Fprintln(w, "no sources: the edge learns them from the messages of exports that have a rule or expect_each")
	}
	for _, r := range l.Sources {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", r.Export, r.Source, ago(r.LastMessage), ago(r.LastUsable), r.State)
	}
	if l.More > 0 {
		fmt.Fprintf(w, "and %d more, which `edge sources` there lists\n", l.More)
	}
	return w.Flush()
}
