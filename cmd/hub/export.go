package main

import (
	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
)

// exportCommand returns `hub export`. A hub has no exports, but its operators write their rules.
func exportCommand(f *cli.Flags) *cobra.Command {
	c := &cobra.Command{
		Use:   "export",
		Short: "Try a rule for the edges' exports",
		RunE:  func(cmd *cobra.Command, _ []string) error { return cli.NeedsCommand(cmd) },
	}
	c.AddCommand(cli.ExportTryCommand(f))
	return c
}
