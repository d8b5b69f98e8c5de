package main

import (
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/internal/config"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/sync/transfer"
)

// exportCommand returns `edge export`, the parent of the commands about exports.
func exportCommand(f *cli.Flags) *cobra.Command {
	c := &cobra.Command{
		Use:   "export",
		Short: "Inspect the streams that are exported to the hub",
		RunE:  func(cmd *cobra.Command, _ []string) error { return cli.NeedsCommand(cmd) },
	}
	c.AddCommand(exportList(f), cli.ExportTryCommand(f))
	return c
}

// hasStream reports whether the running edge has the stream of an export.
func hasStream(js *admin.JetStream, e *transfer.ExportStatus) bool {
	return js != nil && slices.ContainsFunc(js.Streams, func(s admin.Stream) bool { return s.Account == e.Account && s.Name == e.Stream })
}

// exportNote returns the text that explains why an export is not making progress, or "-" if there
// is nothing to explain.
func exportNote(st *admin.Status, e *transfer.ExportStatus) string {
	switch {
	case e.Retired && !e.Failing:
		return "no longer exported"
	case e.Active && len(e.Overlaps) > 0:
		return "some subjects are not captured: stream " + strings.Join(e.Overlaps, ", ") + " covers only part of them"
	case e.Paused != "" && !e.Failing:
		return e.Paused
	case e.Active && e.Advice != "":
		return e.Advice
	case e.Active: // the export is running, so its earlier errors are not shown
		return "-"
	case e.Failing:
		return e.LastError
	case !hasStream(st.JetStream, e):
		return "no such stream here yet"
	case !st.Hub.Connected:
		return "the hub is not connected, see " + node.CommandName(config.Edge) + " status"
	}
	return "-"
}

// withDetails appends to an export's note the causes of losses, the number of refused messages, and the
// settings that have no column.
func withDetails(note string, e *transfer.ExportStatus) string {
	parts := e.Ledger.Details()
	if len(e.Except) > 0 {
		parts = append(parts, "except "+strings.Join(e.Except, " "))
	}
	if e.Duplicates != nil {
		parts = append(parts, e.Duplicates.String())
	}
	if note != "-" || len(parts) == 0 {
		parts = slices.Insert(parts, 0, note)
	}
	return strings.Join(parts, "; ")
}

// exportList shows each export of the running edge.
func exportList(f *cli.Flags) *cobra.Command {
	var asJSON bool
	c := &cobra.Command{
		Use:     "ls",
		Aliases: []string{"list"},
		Short:   "List the exports and their progress",
		RunE: func(cmd *cobra.Command, _ []string) error {
			st, err := f.Ask(cmd)
			if err != nil {
				return err
			}
			if st.Program != config.Edge.String() {
				return node.Exit(node.ExitUnavailable, fmt.Errorf("the running program is a %s, which has no exports: point to the edge with -c or -sd; `%s status` shows what edges export to it", st.Program, st.Program))
			}
			exports := []transfer.ExportStatus{}
			if st.Hub != nil {
				exports = append(exports, st.Hub.Exports...)
			}
			if asJSON {
				return cli.WriteJSON(cmd.OutOrStdout(), exports)
			}
			if len(exports) == 0 {
				fmt.Fprintln(cmd.OutOrStdout(), "no exports: add `hub` and `exports` to the configuration")
				return nil
			}
			w := tabwriter.NewWriter(cmd.OutOrStdout(), 0, 0, 2, ' ', 0)
			fmt.Fprintln(w, "STREAM\tAT THE HUB\tSTATE\tHERE\tTHERE\tBEHIND\tOLDEST\tLOST\tLAST MESSAGE\tNOTE")
			for _, e := range exports {
				state := "waiting"
				switch {
				case e.Retired && e.LagMsgs == 0:
					state = "removed"
				case e.Paused != "":
					state = "paused"
				case e.Active && e.Reduce != "":
					state = "reducing"
				case e.InStep():
					state = "in step"
				case e.Active:
					state = "replaying"
				}
				oldest := "-"
				if e.LagMsgs > 0 {
					oldest = e.LagAge.Round(time.Second).String()
				}
				fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%d\t%d\t%s\t%d\t%s\t%s\n", e.Label(), e.To, state, e.Last, e.Through, e.LagMsgs, oldest, e.Lost(), e.LastText(time.Now()), withDetails(exportNote(&st, &e), &e))
			}
			return w.Flush()
		},
	}
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}
