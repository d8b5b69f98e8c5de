package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/internal/base/escape"
	"petiole/internal/fleet/logins"
	"petiole/node/ops/admin"
)

func forgetCommand(f *cli.Flags) *cobra.Command {
	var address string
	c := &cobra.Command{
		Use:   "forget NAME",
		Short: "Forget an edge that is not coming back, or the address of one of its clients",
		Long: `Remove an edge that is offline and not coming back from the list, so that it no longer
needs attention. If several edges share a name, NAME may be the device key. The edge's
messages stay at the hub. Its access is not revoked: if it reconnects, it is listed again.

The command also ends the alarm of a copied store, or of a name that conflicts, until that
machine dials again. A revoked, replaced or unknown device that still dials raises no further
alarm, and no period waits for it.

With --address, the edge stays. It forgets the clients at that address, so that they no longer
keep a password in use or count as locked out. The edge must be linked.`,
		Args: oneName,
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("address") {
				return forgetAddress(f, cmd, upkeep.AddressRequest{Edge: args[0], Address: address})
			}
			var done struct{}
			return f.Do(cmd, upkeep.ForgetCommand, args[0], &done)
		},
	}
	c.Flags().StringVar(&address, "address", "", "forget only the edge's clients at this `IP` address")
	return c
}

func forgetAddress(f *cli.Flags, cmd *cobra.Command, req upkeep.AddressRequest) error {
	var done logins.ForgetResult
	ctx, cancel := admin.WithPatience(cmd.Context(), upkeep.SourcesTimeout)
	defer cancel()
	if err := f.DoContext(ctx, cmd, upkeep.ForgetAddressCommand, req, &done); err != nil {
		return err
	}
	line := fmt.Sprintf("%s has forgotten %s at %s.", req.Edge, strings.Join(done.Users, ", "), req.Address)
	_, err := fmt.Fprintln(cmd.OutOrStdout(), escape.Line(line))
	return err
}
