package main

import (
	"github.com/spf13/cobra"

	"petiole/hub/commands/upkeep"
	"petiole/internal/cli"
)

func forgetCommand(f *cli.Flags) *cobra.Command {
	return &cobra.Command{
		Use:   "forget NAME",
		Short: "Forget an edge that is not coming back",
		Long: `Remove an edge that is offline and not coming back from the list, so that it no longer
needs attention. If several edges share a name, NAME may be the device key. The edge's
messages stay at the hub. Its access is not revoked: if it reconnects, it is listed again.

The command also ends the alarm of a copied store, or of a name that conflicts, until that
machine dials again. A revoked, replaced or unknown device that still dials raises no further
alarm, and no period waits for it.`,
		Args: oneName,
		RunE: func(cmd *cobra.Command, args []string) error {
			var done struct{}
			return f.Do(cmd, upkeep.ForgetCommand, args[0], &done)
		},
	}
}
