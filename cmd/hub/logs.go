package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/logs"
	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/node"
	"petiole/node/ops/admin"
)

func logsCommand(f *cli.Flags) *cobra.Command {
	var q fleet.LogRequest
	var asJSON bool
	c := &cobra.Command{
		Use:   "logs NAME",
		Short: "Show an edge's recent log, or the warnings and crashes that the hub keeps",
		Long: `Fetch the recent log lines of a linked edge. With --kept, show its warnings, errors and
crashes of the last 30 days, which the hub has even if the edge is gone.

The edge's owner must have consented, with "edge join --logs" or "edge allow --logs".
Times are UTC, by the edge's clock. NAME may be a device key.`,
		Args: oneName,
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("lines") && q.Lines < 1 {
				return node.Exit(node.ExitUsage, errors.New("--lines: accepted: 1 or more"))
			}
			ctx, cancel := admin.WithPatience(cmd.Context(), logs.FetchTimeout+cli.CommandTimeout)
			defer cancel()
			q.Edge = args[0]
			var raw json.RawMessage // DoContext would escape the line breaks of a stack
			if err := f.DoContext(ctx, cmd, admin.LogsCommand, q, &raw); err != nil {
				return err
			}
			var log fleet.Log
			if err := json.Unmarshal(raw, &log); err != nil {
				return err
			}
			if asJSON {
				return cli.WriteJSON(cmd.OutOrStdout(), log)
			}
			writeLog(cmd.OutOrStdout(), log.Lines)
			if q.Kept && len(log.Lines) == 0 {
				log.Notes = append([]string{"no warnings are kept"}, log.Notes...)
			}
			for _, note := range log.Notes {
				fmt.Fprintf(cmd.ErrOrStderr(), "hub: %s\n", escape.Line(note))
			}
			return nil
		},
	}
	c.Flags().BoolVar(&q.Kept, "kept", false, "show the warnings and crashes that the hub keeps")
	c.Flags().IntVar(&q.Lines, "lines", 0, "show this `number` of the newest lines (default: 100, or all with --kept)")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

// writeLog prints an edge's lines. It indents a stack, so that no text can pose as a line of its own.
func writeLog(w io.Writer, lines []fleet.LogLine) {
	for _, l := range lines {
		if l.Missing > 0 {
			fmt.Fprintf(w, "(missing lines: %d)\n", l.Missing)
		}
		first, stack, _ := strings.Cut(l.Text, "\n")
		if l.Repeats > 0 {
			first += fmt.Sprintf(" (and %d like it)", l.Repeats)
		}
		fmt.Fprintf(w, "%s %-5s %s\n", l.Time.UTC().Format("2006-01-02T15:04:05.000Z"), escape.Line(l.Level), escape.Line(first))
		for row := range strings.Lines(strings.ReplaceAll(stack, "\t", "    ")) {
			fmt.Fprintf(w, "    %s\n", escape.Line(strings.TrimSuffix(row, "\n")))
		}
	}
}
