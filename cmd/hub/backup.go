package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"petiole/hub/commands/planning"
	"petiole/internal/cli"
)

// warnOfUnkept says how many edges could not fill the time since a backup.
func warnOfUnkept(cmd *cobra.Command, f *cli.Flags) {
	var edges int
	if err := f.Do(cmd, planning.UnkeptCommand, struct{}{}, &edges); err != nil || edges == 0 {
		return // the backup is complete anyway
	}
	who := fmt.Sprintf("%d edges have", edges)
	if edges == 1 {
		who = "1 edge has"
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "note: %s an export without keep, so a restore loses what that sends from now on; set export_defaults in the fleet file\n", who)
}
