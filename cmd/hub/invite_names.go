package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"petiole/hub/devices"
	"petiole/internal/app"
	"petiole/internal/cli"
	"petiole/internal/fleet/invite"
	"petiole/internal/input"
)

const (
	// maxNamesFile is the maximum size in bytes of the file given with --names.
	maxNamesFile = 8 << 20
	// maxBadNames is the maximum number of invalid names that one error lists.
	maxBadNames = 20
)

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
	names, above, err := invite.ReadNames(file)
	if err != nil {
		return nil, app.Exit(app.ExitData, fmt.Errorf("--names %s: %w", path, err))
	}
	if above > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "%s: rows skipped above the header `name`, or as a heading: %d\n", cmd.Root().Name(), above)
	}
	for _, n := range names {
		if what, remedy := input.Unseen(n.Name); what != "" {
			fmt.Fprintf(cmd.ErrOrStderr(), "%s: --names, line %d: the name %s; %s\n", cmd.Root().Name(), n.Line, what, remedy)
		}
	}
	return names, nil
}

// inviteListed invites all edges that are listed in i.Names. If one cannot be invited, it invites
// none.
func (e edges) inviteListed(ctx context.Context, i *invitation) ([]devices.Invited, error) {
	if len(i.Names) > maxInvited {
		return nil, usage("--names: the list has %d names, and the hub invites %d at a time: split it", len(i.Names), maxInvited)
	}
	// Validate the command-line flags first, with a sample name. Otherwise a mistake in a flag
	// would be reported as a mistake in a line of the --names file.
	sample, err := e.request(i, "edge")
	if err == nil && !sample.Empty() {
		err = e.check("edge", &sample.Rights)
	}
	if err != nil {
		return nil, err
	}
	var (
		requests []devices.Request
		bad      []error
		lines    = map[string]int{}
	)
	for _, n := range i.Names {
		r, err := e.request(i, n.Name)
		err = cmp.Or(e.invited.CheckNew(n.Name), err)
		switch first, twice := lines[n.Name]; {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case n.Name == "":
			err = errors.New("the row has no name: fill it in, or remove the row")
		case twice:
			err = fmt.Errorf("%q is on line %d too: give each edge its own name", n.Name, first)
		case err == nil:
			lines[n.Name], err = n.Line, e.check(n.Name, &r.Rights)
		}
		if err != nil {
			bad = append(bad, fmt.Errorf("--names, line %d: %w", n.Line, err))
		}
		requests = append(requests, r)
	}
	if n := len(bad); n > 0 {
		bad = append(bad[:min(n, maxBadNames)], fmt.Errorf("no edge is invited; lines to correct: %d", n))
		return nil, app.Exit(app.ExitData, errors.Join(bad...))
	}
	return e.invited.Invite(requests...)
}
