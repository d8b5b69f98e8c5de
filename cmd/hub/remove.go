package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/nodes"
	"petiole/internal/base/escape"
	"petiole/node"
)

func removeCommand(f *cli.Flags) *cobra.Command {
	var nodeName string
	var force bool
	c := &cobra.Command{
		Use:   "remove NODE",
		Short: "Remove a node from the cluster for good",
		Long: `Remove a node from the cluster for good. Other nodes take over its replicas. A running
node first hands over its streams; unreplicated streams of a dead node stay offline. The
machine can join again with an empty store.`,
		Args: optionalArg(&nodeName, "node"),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if nodeName == "" {
				return node.Exit(node.ExitUsage, fmt.Errorf("%s needs the name of a node", cmd.CommandPath()))
			}
			if !force {
				return fmt.Errorf("a removal cannot be undone: repeat with --force, or use `hub drain` for maintenance\n"+
					"that is for a cluster's node; for an edge, use `hub edges revoke %s`", escape.ShellWord(nodeName))
			}
			var gone bool
			if err := askCluster(cmd, f, nodes.RemoveCommand, nodeName, &gone); err != nil {
				return err
			}
			if gone {
				fmt.Fprintf(cmd.OutOrStdout(), "node %s is removed; take it out of the others' `routes`\n", nodeName)
			} else {
				fmt.Fprintf(cmd.OutOrStdout(), "node %s is handing over its streams; stop it when `hub status` shows none on it\n", nodeName)
			}
			return nil
		},
	}
	c.Flags().BoolVar(&force, "force", false, "confirm the removal")
	return c
}
