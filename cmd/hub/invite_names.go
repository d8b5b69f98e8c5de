package main

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/internal/config/input"
	"petiole/internal/fleet/invite"
	"petiole/node"
)

// maxNamesFile is the maximum size in bytes of the file given with --names.
const maxNamesFile = 8 << 20

// readNames reads edge names from the file given with --names. The path "-" means standard input.
func readNames(cmd *cobra.Command, path string) ([]invite.Name, error) {
	in := cmd.InOrStdin()
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return nil, usage("--names: %w", err)
		}
		defer f.Close()
		in = f
	}
	file, err := io.ReadAll(io.LimitReader(in, maxNamesFile+1))
	if err != nil {
		return nil, usage("--names: %w", err)
	}
	if len(file) > maxNamesFile {
		return nil, usage("--names %s: the file has more than %s: keep only the column with the names", path, cli.Bytes(maxNamesFile))
	}
	names, how, err := invite.ReadNames(file)
	if errors.Is(err, invite.ErrTooManyNames) {
		return nil, usage("--names: %w", err)
	}
	if err != nil {
		return nil, node.Exit(node.ExitData, fmt.Errorf("--names %s: %w", path, err))
	}
	cli.WriteLines(cmd.ErrOrStderr(), cmd.Root().Name()+": --names: ", []string{how.String()})
	cli.WriteLines(cmd.ErrOrStderr(), cmd.Root().Name()+": --names: warning: ", how.Doubts())
	if how.Above > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "%s: rows skipped above the header `name`, or as a heading: %d\n", cmd.Root().Name(), how.Above)
	}
	for _, n := range names {
		if what, remedy := input.Unseen(n.Name); what != "" {
			fmt.Fprintf(cmd.ErrOrStderr(), "%s: --names, line %d: the name %s; %s\n", cmd.Root().Name(), n.Line, what, remedy)
		}
	}
	return names, nil
}
