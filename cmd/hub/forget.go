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
		Long: `Forget an edge that is not connected and not coming back, so that nobody is told to look
after it. NAME may be its device key, where several have one name. The messages that it has
sent stay. It is not shut out: if it comes back, it is listed again.`,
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
		return fmt.Errorf("no edge %q is away: `hub edges --offline` lists those that are", name)
	}
	e.node.Log.Info("edge forgotten", "name", name)
	return nil
}
