package main

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/tracker"
	"petiole/internal/base/health"
)

// ackCommand returns `hub edges ack`.
func ackCommand(f *cli.Flags) *cobra.Command {
	var asJSON bool
	c := &cobra.Command{
		Use:   "ack PATTERN [CODE]",
		Short: "End the alarm of edges' events that you have dealt with",
		Long: `End the alarm of the events that the matching edges have reported, such as lost messages,
or only of those with CODE. In PATTERN, * stands for any text. "hub status" shows the codes.

The alarm also ends at each edge, once it is linked. No count changes, and an event that
happens again alarms again. A problem that still exists cannot be acknowledged: it ends
with its cause.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || len(args) > 2 || slices.Contains(args, "") {
				return usage("%s takes an edge's name or a pattern in quotes, such as '*', and at most one code", cmd.CommandPath())
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			var done tracker.AckResult
			if err := f.Do(cmd, upkeep.AckCommand, tracker.AckRequest{Pattern: args[0], Code: health.Code(cmp.Or(args[1:]...))}, &done); err != nil {
				return err
			}
			out := cmd.OutOrStdout()
			if asJSON {
				return cli.WriteJSON(out, done)
			}
			cli.WriteConditions(out, "Acknowledged:", done.Events)
			if len(done.Events) == 0 {
				fmt.Fprintln(out, "There is no such event to acknowledge.")
			}
			cli.WriteConditions(out, "These still fail the check:", done.Left)
			return nil
		},
	}
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}
