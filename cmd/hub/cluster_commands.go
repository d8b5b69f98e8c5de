package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/nodes"
	"petiole/node"
)

// askCluster sends a command to the running hub, which must be a cluster node with JetStream.
func askCluster(cmd *cobra.Command, f *cli.Flags, name string, request, answer any) error {
	st, err := f.Ask(cmd)
	if err != nil {
		return err
	}
	if st.Replication == nil {
		return node.Exit(node.ExitConfig, fmt.Errorf("%s has no replicas: `%s` needs a hub with `cluster` and `jetstream`", st.ServerName, cmd.CommandPath()))
	}
	return f.DoContext(cmd.Context(), cmd, name, request, answer)
}

// optionalArg returns a validator for a command that takes at most one argument. The validator
// stores the argument in *to.
func optionalArg(to *string, what string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		*to = args[0]
		if len(args) > 1 || *to == "" { // an empty argument, as from an unset shell variable, is refused so that it does not select everything
			return node.Exit(node.ExitUsage, fmt.Errorf("%s takes the name of one %s", cmd.CommandPath(), what))
		}
		return nil
	}
}

// accountFlag defines the flag that limits s to one account.
func accountFlag(c *cobra.Command, s *nodes.StreamFilter) {
	c.Flags().StringVar(&s.Account, "account", "", "only streams of this `account`; users without one are in '$G'")
}
