package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/escape"
)

// collectCommand returns `hub edges collect`.
func collectCommand(f *cli.Flags) *cobra.Command {
	var end, asJSON bool
	c := &cobra.Command{
		Use:   "collect NAME",
		Short: "Let a replaced or revoked computer deliver its messages for seven days",
		Long: `Let an edge's old computer export and import for seven days. Run it after "hub edges
revoke", or after a "hub edges replace" without --collect. NAME may be the old computer's
device key. Never collect a computer that may be stolen.

The old computer gets no live subjects, manage, upgrades or exports of buckets. "hub edges"
lists it as "NAME (old)". Switch it off once nothing waits there. --end and "hub edges
revoke" end the collection early.`,
		Args: oneName,
		RunE: func(cmd *cobra.Command, args []string) error {
			var done registry.Collected
			if err := f.Do(cmd, upkeep.CollectCommand, registry.CollectRequest{Edge: args[0], End: end}, &done); err != nil {
				return err
			}
			out, key, until := cmd.OutOrStdout(), escape.Line(done.Key), done.Until.Local().Format("2006-01-02 15:04 MST")
			switch {
			case asJSON:
				return cli.WriteJSON(out, done)
			case done.Ended:
				fmt.Fprintf(out, "the collection of %q has ended (device %s)\n", done.Name, key)
			case done.Pending:
				fmt.Fprintf(out, "if a new computer joins as %q by %s, the present one may export and import for seven more days (device %s)\n", done.Name, until, key)
			default:
				fmt.Fprintf(out, "the old computer of %q may export and import until %s (device %s)\nit links within an hour, or at once if you restart its edge\n", done.Name, until, key)
			}
			return nil
		},
	}
	c.Flags().BoolVar(&end, "end", false, "end the collection")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}
