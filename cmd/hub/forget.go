package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"petiole/internal/cli"
)

// doForget is the admin command that forgets an offline edge.
const doForget = "forget"

func forgetCommand(f *cli.Flags) *cobra.Command {
	return &cobra.Command{
		Use:   "forget NAME",
		Short: "Forget an edge that is not coming back",
		Long: `Remove an edge that is offline and not coming back from the list, so that it no longer
needs attention. If several edges share a name, NAME may be the device key. The edge's
messages stay at the hub. Its access is not revoked: if it reconnects, it is listed again.`,
		Args: oneName,
		RunE: func(cmd *cobra.Command, args []string) error {
			var done struct{}
			return f.Do(cmd, doForget, args[0], &done)
		},
	}
}

// forget removes the offline edges with this name from the hub's list.
func (e edges) forget(name string) error {
	n, err := e.scope.Forget(name)
	if err != nil {
		return err
	}
	if n == 0 {
		return fmt.Errorf("no edge %q is offline: `hub edges --offline` lists the offline edges", name)
	}
	e.node.Log.Info("edge forgotten", "name", name)
	return nil
}
