package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/nodes"
)

func rebalanceCommand(f *cli.Flags) *cobra.Command {
	return &cobra.Command{
		Use:   "rebalance",
		Short: "Spread replicas, leaders and edges evenly over the nodes",
		Long: `Spread replicas and leaders evenly over the nodes, by count and within each stream's
placement. Use it after adding or restarting nodes. Streams keep serving while they move.
Large streams keep moving after the command returns; repeat it later to spread their leaders.
Edges move away from the nodes that have the most, without losing messages.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var r nodes.RebalanceReport
			if err := askCluster(cmd, f, nodes.RebalanceCommand, struct{}{}, &r); err != nil {
				return err
			}
			fmt.Fprintf(cmd.OutOrStdout(), "replicas reassigned: %d, leaders moved: %d\n", r.Replicas, r.Leaders)
			if r.Edges+r.Uneven > 0 {
				fmt.Fprintf(cmd.OutOrStdout(), "edges moved: %d\n", r.Edges)
			}
			if r.Uneven > 0 {
				fmt.Fprintf(cmd.OutOrStdout(), "edges that have not moved yet: %d; repeat this, and check that edges reach each node's `edges { advertise }`\n", r.Uneven)
			}
			return nil
		},
	}
}
