package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/node/ops/admin"
)

// historyCommand returns `hub edges history`.
func historyCommand(f *cli.Flags) *cobra.Command {
	var (
		req    upkeep.HistoryRequest
		asJSON bool
	)
	c := &cobra.Command{
		Use:   "history [NAME]",
		Short: "Show who has invited, changed, revoked or upgraded edges, or signed off their time",
		Long: `Show who has invited, changed, replaced, revoked, forgotten or upgraded edges, or closed
their periods, oldest first. With NAME, show what each command has changed for that edge.`,
		Args: optionalArg(&req.Edge, "edge"),
		RunE: func(cmd *cobra.Command, _ []string) error {
			var h registry.History
			if err := f.Do(cmd, upkeep.HistoryCommand, req, &h); err != nil {
				return err
			}
			if asJSON {
				return cli.WriteJSON(cmd.OutOrStdout(), h)
			}
			writeHistory(cmd.OutOrStdout(), &h, req.Edge)
			return nil
		},
	}
	c.Flags().IntVar(&req.Limit, "limit", 50, "show the latest `n` entries; 0 for all")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

func writeHistory(out io.Writer, h *registry.History, edge string) {
	switch {
	case h.More:
		fmt.Fprintln(out, "There are older entries: --limit 0 shows all.")
	case h.Evicted:
		fmt.Fprintln(out, "The hub has removed its oldest entries to make room.")
	}
	for i := range h.Events {
		writeEvent(out, &h.Events[i])
	}
	switch {
	case len(h.Events) > 0:
	case edge != "":
		fmt.Fprintf(out, "Nothing is recorded for an edge with exactly the name %q.\n", edge)
	default:
		fmt.Fprintln(out, "Nothing is recorded.")
	}
	if h.Unreadable > 0 {
		fmt.Fprintf(out, "Entries that this hub cannot read: %d.\n", h.Unreadable)
	}
	if h.Stale {
		fmt.Fprintln(out, "This node reaches no majority of its cluster, and may lack the latest entries.")
	}
}

func writeEvent(out io.Writer, e *registry.Event) {
	edges := strings.Join(e.Edges[:min(len(e.Edges), maxShown)], ", ")
	if more := len(e.Edges) - maxShown; more > 0 {
		edges += fmt.Sprintf(" and %d more", more)
	}
	if e.Pattern != "" && e.Pattern != edges {
		edges = strings.TrimSuffix(e.Pattern+": "+edges, ": ")
	}
	fmt.Fprintf(out, "%s  %s  %s %s\n", e.Time.Local().Format(time.DateTime+" MST"), callerText(e.By), e.Command, edges)
	cli.WriteLines(out, "  ", e.Changes)
	shown := 0
	for _, name := range e.Edges {
		if lines := e.ByEdge[name]; len(lines) > 0 && shown < maxShown {
			cli.WriteLines(out, "  "+name+": ", lines)
			shown++
		}
	}
	if shown < len(e.ByEdge) {
		fmt.Fprintln(out, "  ... `hub edges history NAME` shows the changes of each edge")
	}
}

func callerText(c admin.Caller) string {
	text := cmp.Or(c.User, "-")
	switch {
	case c.Address != "":
		text += " from " + c.Address
	case c.User == "" && c.UID != "":
		text = "uid " + c.UID
	}
	if c.Sudo != "" {
		text += fmt.Sprintf(" (claims sudo by %q)", c.Sudo)
	}
	return text
}
