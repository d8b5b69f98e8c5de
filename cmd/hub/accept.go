package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/internal/base/escape"
	"petiole/internal/fleet/plan"
)

// acceptCommand returns `hub edges accept`.
func acceptCommand(f *cli.Flags) *cobra.Command {
	var (
		imports []string
		asJSON  bool
	)
	c := &cobra.Command{
		Use:   "accept PATTERN --import STREAM",
		Short: "Let protected imports follow a restored or recreated stream",
		Long: `Replace the matching edges' protected copies by the hub's stream as it is now. Load the
stream's current content first. In PATTERN, * stands for any text.

Offline edges follow when they return. After another restore the copies are held again.`,
		Example: `  hub edges accept '*' --import KV_PRICES`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 || args[0] == "" {
				return usage("%s takes one edge's name or a pattern in quotes, such as '*'", cmd.CommandPath())
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			req := upkeep.AcceptRequest{Pattern: args[0]}
			for _, text := range imports {
				req.Streams = append(req.Streams, plan.ParseImport(text).Stream)
			}
			var done upkeep.AcceptResult
			if err := f.Do(cmd, upkeep.AcceptCommand, req, &done); err != nil {
				return err
			}
			if asJSON {
				return cli.WriteJSON(cmd.OutOrStdout(), done)
			}
			edges := fmt.Sprint(len(done.Edges), " edges")
			if len(done.Edges) == 1 {
				edges = done.Edges[0]
			}
			fmt.Fprintln(cmd.OutOrStdout(), escape.Line(fmt.Sprintf("Accepted %s for %s. Linked edges follow now, and others when they return.", strings.Join(done.Streams, ", "), edges)))
			return nil
		},
	}
	c.Flags().StringArrayVar(&imports, "import", nil, "`stream` whose content is right, such as KV_PRICES; may be repeated")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}
