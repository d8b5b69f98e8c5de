package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/fleet/commands/overview"
	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/internal/fleet/logins"
	"petiole/node"
)

// redraw is the refresh interval of --watch.
const redraw = 2 * time.Second

// selection holds the flags that filter the list of edges. The zero value selects all.
type selection struct {
	behind, offline bool
	stream          string // show only the imports of this stream
	secret          string // show only the clients that use a password from this secret
	brief           bool   // show only the columns for a terminal
}

// edgesCommand returns `hub edges`, which shows the health of all edges and is the parent of the
// commands about single edges.
func edgesCommand(f *cli.Flags) *cobra.Command {
	var (
		which               selection
		asJSON, watch, wide bool
	)
	c := &cobra.Command{
		Use:   "edges",
		Short: "Show the health of all edges, worst first",
		Long: `Show every edge that has ever linked, worst first: whether it is connected, the size and
age of each export's backlog, what each import lacks, and what to do about it. The command
finds the running hub as "hub status" does, or on another machine with --hub. The edges
of other clusters follow in tables of their own.

"hub edges --import KV_PRICES" shows which edges have all of that stream.
"hub edges --secret first" shows which addresses still log in with a password from that secret.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			out := cmd.OutOrStdout()
			if cmd.Flags().Changed("secret") && !logins.ValidSecretName(which.secret) {
				return usage("--secret takes the name of a secret in the fleet file, such as first, or own")
			}
			which.brief = !wide && cli.OnScreen(out)
			show := func() error {
				var r overview.EdgeList
				if err := f.Do(cmd, overview.EdgesCommand, struct{}{}, &r); err != nil {
					return err
				}
				if err := checkSecretName(&r, which.secret); err != nil {
					return err
				}
				if asJSON {
					which.selectEdges(&r)
					return cli.WriteJSON(out, r)
				}
				if watch {
					clearScreen(out)
				}
				if which.brief {
					return cli.Fit(out, func(w io.Writer) error { return writeClusters(w, &r, which) })
				}
				return writeClusters(out, &r, which)
			}
			if !watch {
				return show()
			}
			return watchLoop(cmd.Context(), show)
		},
	}
	c.AddCommand(profileCommands(f)...)
	c.Flags().BoolVar(&which.behind, "behind", false, "only edges whose messages have waited for more than a minute")
	c.Flags().BoolVar(&which.offline, "offline", false, "only edges that are not connected (with --behind: both kinds)")
	c.Flags().StringVar(&which.stream, "import", "", "show what each edge lacks of this `stream`, such as KV_PRICES")
	c.Flags().StringVar(&which.secret, "secret", "", "show the clients that use a password from the secret of this `name`, or own")
	c.MarkFlagsMutuallyExclusive("import", "secret")
	c.Flags().BoolVar(&wide, "wide", false, "show all columns, and a row for each export and import (default unless at a terminal)")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	c.Flags().BoolVar(&watch, "watch", false, "refresh every two seconds until interrupted")
	c.AddCommand(showCommand(f), ackCommand(f), acceptCommand(f), logsCommand(f), sourcesCommand(f), setCommand(f), upgradeCommand(f), revokeCommand(f), replaceCommand(f), collectCommand(f), forgetCommand(f), historyCommand(f))
	for _, sub := range c.Commands() {
		nameOtherClusters(f, sub, firstArgument)
	}
	return c
}

// watchLoop calls show repeatedly until the user interrupts it. An error ends the loop only in the
// first call. Later errors do not, so that --watch continues while the hub restarts. A refused
// login always ends it, because repeated attempts would lock out all users at this address.
func watchLoop(ctx context.Context, show func() error) error {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt)
	defer stop()
	if err := show(); err != nil {
		return err
	}
	tick := time.NewTicker(redraw)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		switch err := show(); {
		case err == nil, errors.Is(err, context.Canceled):
		case node.ExitCode(err) == node.ExitRefused:
			return err
		default:
			fmt.Fprintf(os.Stderr, "hub: %s\n", escape.Line(err.Error()))
		}
	}
}

// clearScreen clears the terminal. It does nothing if the output is a file or a pipe.
func clearScreen(out io.Writer) {
	if cli.IsTerminal(out) {
		fmt.Fprint(out, "\x1b[H\x1b[2J\x1b[3J")
	}
}

// of returns those edges in all that match the filter flags, with the selected imports.
func (s selection) of(all []fleet.Edge) []fleet.Edge {
	list := slices.DeleteFunc(slices.Clone(all), func(e fleet.Edge) bool {
		return (s.behind || s.offline) && (!s.behind || e.State != fleet.Behind) && (!s.offline || e.Online)
	})
	if s.secret != "" {
		list = withPassword(list, s.secret)
	}
	for i := range list {
		list[i].Imports = slices.DeleteFunc(slices.Clone(list[i].Imports), func(im fleet.Import) bool { return s.stream != "" && im.Stream != s.stream })
	}
	return list
}
