package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"petiole/internal/config"
	"petiole/node"
	"petiole/storage/vfs"
)

// checkCommand returns the check command, which validates a configuration without starting
// anything.
func checkCommand(f *Flags) *cobra.Command {
	return &cobra.Command{
		Use:   "check",
		Short: "Check a configuration file",
		Long: `Check the configuration file named with -c. Every mistake is shown with file,
line, key, accepted values and remedy. For a valid file, it lists where each port
will listen, and who can log in there. The command reads only that file and the
files that it names, and starts nothing. The exit code is 0 if the program would
accept the file, and 78 if not.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if f.Config == "" {
				return node.Exit(node.ExitUsage, fmt.Errorf("%s needs -c FILE", cmd.CommandPath()))
			}
			return f.check(cmd)
		},
	}
}

// check loads and validates the configuration, and prints its warnings.
func (f *Flags) check(cmd *cobra.Command) error {
	cfg, err := f.Load(cmd)
	if err != nil {
		return err
	}
	if err := cmp.Or(node.Check(f.program.Server, cfg), cfg.CheckListeners()); err != nil {
		return err
	}
	if f.Test && cmd.Flags().NFlag() == 1 { // no error, because an edge checks a new release with -t and its own flags, which may be none
		fmt.Fprintf(cmd.ErrOrStderr(), "%s: -t alone checks no file: name one with -c\n", f.kind())
	}
	for _, w := range slices.Concat(cfg.Warnings, missingDirs(cfg)) {
		fmt.Fprintf(cmd.ErrOrStderr(), "%s: %s\n", f.kind(), w)
	}
	for _, w := range node.ListenerWarnings(cfg) {
		fmt.Fprintf(cmd.ErrOrStderr(), "%s: %s\n", f.kind(), w)
	}
	if dir, err := node.StoreDir(f.program.Server.Program, cfg); err == nil && cfg.JetStream.Enabled {
		for _, note := range node.StoreNotes(vfs.OSDisk, dir) {
			fmt.Fprintf(cmd.ErrOrStderr(), "%s: %s\n", f.kind(), note.Text)
		}
	}
	if c := cfg.Cluster; c != nil && cfg.JetStream.Enabled && len(c.Nodes) == 0 && len(c.Routes) == 1 {
		fmt.Fprintf(cmd.ErrOrStderr(), "%s: JetStream cannot form a cluster of more than two nodes from a single route: "+
			"add the server names of all nodes to every node's `cluster` block, as in `nodes: [%s, NAME, NAME]`\n", f.kind(), cmp.Or(cfg.ServerName, "NAME"))
	}
	fmt.Fprintf(cmd.OutOrStdout(), "configuration of %s is valid\n", f.kind())
	if f.Test {
		return nil
	}
	table := tabwriter.NewWriter(cmd.OutOrStdout(), 0, 0, 2, ' ', 0)
	for _, p := range node.Ports(cfg) {
		fmt.Fprintf(table, "  %s\t%s\t%s\n", p.Name, p.Addr, p.Who)
	}
	return table.Flush()
}

// missingDirs warns of directories without which a start fails. They are no mistakes, because the
// file may be meant for another machine.
func missingDirs(cfg *config.Config) (warnings []*config.Problem) {
	check := func(key, dir string) {
		if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
			p := cfg.At(key)
			p.What, p.Remedy = "there is no directory "+dir+", so a start here would fail", "create it"
			warnings = append(warnings, p)
		}
	}
	check("log_file", filepath.Dir(cfg.Log.File))
	check("ports_file_dir", filepath.Clean(cfg.PortsDir))
	return warnings
}
