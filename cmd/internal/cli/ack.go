package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/node"
	"petiole/node/ops/admin"
)

// ackCommand returns the command that acknowledges the program's own events.
func ackCommand(f *Flags) *cobra.Command {
	var asJSON bool
	c := &cobra.Command{
		Use:   "ack [CODE]",
		Short: "End the alarm of events that you have dealt with",
		Long: `End the alarm of the program's own events, such as lost messages, or only of those with
CODE. "status" shows the codes. No count changes, and an event that happens again alarms
again. A problem that still exists cannot be acknowledged: it ends with its cause.

At a hub, the events of edges need "hub edges ack". That also ends their alarm at the edge.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 || slices.Contains(args, "") { // an unset shell variable must not select everything
				return node.Exit(node.ExitUsage, fmt.Errorf("%s takes one code, or none for all events", cmd.CommandPath()))
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			var events health.List
			if err := f.Do(cmd, admin.AckCommand, cmp.Or(args...), &events); err != nil {
				return err
			}
			if asJSON {
				return WriteJSON(cmd.OutOrStdout(), events)
			}
			WriteConditions(cmd.OutOrStdout(), "Acknowledged:", events)
			if len(events) == 0 {
				fmt.Fprintf(cmd.OutOrStdout(), "The %s has no such event of its own to acknowledge.\n", f.kind())
				if f.kind() == config.Hub {
					fmt.Fprintln(cmd.OutOrStdout(), "Those of edges need `hub edges ack PATTERN`.")
				}
			}
			return nil
		},
	}
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

// WriteConditions prints a list under a heading, unless it is empty.
func WriteConditions(out io.Writer, heading string, list health.List) {
	if len(list) > 0 {
		fmt.Fprintln(out, heading)
	}
	for _, c := range list {
		if c.Edge != "" {
			c.Text = c.Edge + ": " + c.Text
		}
		fmt.Fprintln(out, "  "+ConditionText(c))
	}
}
