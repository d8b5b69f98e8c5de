package cli

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"petiole/node"
)

// reloadCommand returns the reload command.
func reloadCommand(f *Flags) *cobra.Command {
	var asJSON bool
	var service int
	c := &cobra.Command{
		Use:   "reload",
		Short: "Reload the configuration of the running program, and show the result",
		Long: `Make the running program read its configuration again, and wait for the result. The
command finds the program as "status" does. The exit code is 0 if the program has applied
the configuration, and 78 if it has refused it and keeps the previous one.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if service > 0 && f.needsSignal(cmd, service) {
				fmt.Fprintln(cmd.ErrOrStderr(), "the service cannot be asked, so it gets a signal; its log has the result")
				f.Signal = fmt.Sprint("reload=", service)
				return f.sendSignal(cmd)
			}
			request := node.ReloadRequest{Program: f.kind().String()}
			if cmd.Flags().Changed("config") {
				request.File = node.FullPath(f.Config)
			}
			var r node.ReloadResult
			if err := f.Reconfigure(cmd, node.ReloadCommand, request, &r); err != nil {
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
	c.Flags().IntVar(&service, "service", 0, "for a service manager: signal this `process` if it runs without JetStream or from another file")
	return c
}

// needsSignal reports whether the file of -c cannot lead to a service's admin socket. The service has
// none without JetStream, and its owner may have replaced the unit's command line.
func (f *Flags) needsSignal(cmd *cobra.Command, pid int) bool {
	line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	args := strings.Split(strings.TrimSuffix(string(line), "\x00"), "\x00")[1:]
	if err == nil && !slices.Contains(args, f.Config) {
		return true
	}
	cfg, err := f.Load(cmd)
	otherFlags := len(args) > 2 // such as -sd
	return err == nil && !hasSocket(cfg) && (!cfg.JetStream.Enabled || otherFlags)
}
