package main

import (
	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/fleet/commands/upkeep"
)

func sourcesCommand(f *cli.Flags) *cobra.Command {
	c := cli.SourcesCommand(f, upkeep.SourcesTimeout)
	c.Use, c.Args = "sources NAME", oneName
	c.Long += "\nThe edge must be linked. NAME may be a device key."
	return c
}
