package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"petiole/internal/app"
)

// reloadTimeout allows for a reload that restarts the link.
const reloadTimeout = 2 * time.Minute

// reloadCommand returns the reload command.
func reloadCommand(f *Flags) *cobra.Command {
	var asJSON bool
	c := &cobra.Command{
		Use:   "reload",
		Short: "Reload the configuration of the running program, and show the result",
		Long: `Make the running program read its configuration again, and wait for the result. The
command finds the program as "status" does. The exit code is 0 if the program has applied
the configuration, and 78 if it has refused it and keeps the previous one.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, cancel := context.WithTimeout(cmd.Context(), reloadTimeout)
			defer cancel()
			request := app.ReloadRequest{Program: f.kind().String()}
			if cmd.Flags().Changed("config") {
				request.File = app.FullPath(f.Config)
			}
			var r app.ReloadResult
			if err := f.DoContext(ctx, cmd, app.ReloadCommand, request, &r); err != nil {
				return err
			}
			if asJSON {
				return WriteJSON(cmd.OutOrStdout(), r)
			}
			for _, w := range r.Warnings {
				fmt.Fprintf(cmd.ErrOrStderr(), "%s: %s\n", f.kind(), w)
			}
			if len(r.Changed) == 0 {
				r.Changed = []string{"nothing"}
			}
			fmt.Fprintf(cmd.OutOrStdout(), "configuration reloaded; changed: %s\n", strings.Join(r.Changed, ", "))
			return nil
		},
	}
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}
