package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"petiole/internal/app"
	"petiole/internal/cli"
)

const doRemove = "remove"

func removeCommand(f *cli.Flags) *cobra.Command {
	var node string
	var force bool
	c := &cobra.Command{
		Use:   "remove NODE",
		Short: "Remove a node from the cluster for good",
		Long: `Remove a node from the cluster for good. Other nodes take over its replicas. A running
node first hands over its streams; unreplicated streams of a dead node stay offline. The
machine can join again with an empty store.`,
		Args: optionalArg(&node, "node"),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if node == "" {
				return app.Exit(app.ExitUsage, fmt.Errorf("%s needs the name of a node", cmd.CommandPath()))
			}
			if !force {
				return errors.New("a removal cannot be undone: repeat with --force, or use `hub drain` for maintenance")
			}
			var gone bool
			if err := askCluster(cmd, f, doRemove, node, &gone); err != nil {
				return err
			}
			if gone {
				fmt.Fprintf(cmd.OutOrStdout(), "node %s is removed; take it out of the others' `routes`\n", node)
			} else {
				fmt.Fprintf(cmd.OutOrStdout(), "node %s is handing over its streams; stop it when `hub status` shows none on it\n", node)
			}
			return nil
		},
	}
	c.Flags().BoolVar(&force, "force", false, "confirm the removal")
	return c
}

// remove removes a node from the cluster. gone is false while the node is still handing over its
// streams.
func (m *member) remove(ctx context.Context, node string) (gone bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	err := m.node.Cluster.RemoveNode(ctx, node)
	return m.node.Cluster.State().Peer(node) == nil, explain(err)
}
