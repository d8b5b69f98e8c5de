package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"petiole/internal/app"
)

const doRebalance = "rebalance"

// rebalanced counts the moves of a rebalancing.
type rebalanced struct {
	Replicas int `json:"replicas"`
	Leaders  int `json:"leaders"`
}

func rebalanceCommand(f *app.Flags) *cobra.Command {
	return &cobra.Command{
		Use:   "rebalance",
		Short: "Spread replicas and leaders evenly over the nodes",
		Long: `Spread replicas and leaders over the nodes, by their number and within each stream's
placement. Use it after adding or restarting nodes. Streams keep serving while they move.
Large ones go on moving after the command; repeat it later to spread their leaders.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var r rebalanced
			if err := askCluster(cmd, f, doRebalance, struct{}{}, &r); err != nil {
				return err
			}
			fmt.Fprintf(cmd.OutOrStdout(), "replicas reassigned: %d, leaders moved: %d\n", r.Replicas, r.Leaders)
			return nil
		},
	}
}

func (m *member) rebalance(ctx context.Context, _ struct{}) (r rebalanced, err error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	r.Replicas, r.Leaders, err = m.node.Cluster.Rebalance(ctx)
	return r, explain(err)
}
