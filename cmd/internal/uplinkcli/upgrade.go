package uplinkcli

import (
	"cmp"
	"fmt"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/internal/fleet"
	"petiole/node"
	"petiole/node/uplink"
)

// UpgradeCommand returns `edge upgrade`.
func UpgradeCommand(f *cli.Flags) *cobra.Command {
	var asJSON bool
	c := &cobra.Command{
		Use:   "upgrade",
		Short: "Show the upgrade that the hub has ordered",
		Long:  `Show the upgrade that the hub has ordered, and what it waits for. The edge has to run.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch st, err := f.Ask(cmd); {
			case err != nil:
				return err
			case asJSON:
				return cli.WriteJSON(cmd.OutOrStdout(), cmp.Or(st.Upgrade, &fleet.Upgrade{State: fleet.UpgradeOff, Running: st.Version}))
			case st.Upgrade == nil:
				fmt.Fprintln(cmd.OutOrStdout(), "upgrade: off; an edge that has joined a hub takes upgrades after `edge allow --upgrades KEY`")
			default:
				fmt.Fprintln(cmd.OutOrStdout(), "upgrade:", cli.UpgradeText(st.Upgrade))
			}
			return nil
		},
	}
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	c.AddCommand(&cobra.Command{
		Use:   "accept [VERSION]",
		Short: "Accept the release that waits for this edge's owner",
		Long: `Accept the release that waits for this edge's owner, as each does with "plan: ask".
With VERSION, the command fails if another release waits.`,
		Args: func(cmd *cobra.Command, args []string) error {
			return node.Exit(node.ExitUsage, cobra.MaximumNArgs(1)(cmd, args))
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			var version string
			if err := f.Do(cmd, uplink.AcceptUpgradeCommand, append(args, "")[0], &version); err != nil {
				return err
			}
			fmt.Fprintf(cmd.OutOrStdout(), "accepted %s; the edge restarts when its turn comes\n", version)
			return nil
		},
	})
	return c
}
