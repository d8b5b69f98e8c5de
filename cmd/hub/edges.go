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

	"petiole/internal/cli"
	"petiole/internal/fleet"
)

// doEdges asks the running hub for a [fleet.Report].
const doEdges = "edges"

// redraw is how often --watch asks.
const redraw = 2 * time.Second

// selection are the edges that somebody wants to see.
type selection struct{ behind, offline bool }

// edgesCommand shows how the edges of a running hub fare, and groups what else concerns them.
func edgesCommand(f *cli.Flags) *cobra.Command {
	var (
		which         selection
		asJSON, watch bool
	)
	c := &cobra.Command{
		Use:   "edges",
		Short: "Show how the edges fare, the worst first",
		Long: `Show every edge that was ever linked, the worst first: whether it is connected, what
waits there for each export and for how long, and what to do about it. The running hub
is asked, as by "hub status".`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			out := cmd.OutOrStdout()
			show := func() error {
				var r fleet.Report
				if err := f.Do(cmd, doEdges, struct{}{}, &r); err != nil {
					return err
				}
				if asJSON {
					r.Edges = which.of(r.Edges)
					return cli.WriteJSON(out, r)
				}
				if watch {
					clearScreen(out)
				}
				return writeEdges(out, &r, which)
			}
			if !watch {
				return show()
			}
			return watchLoop(cmd.Context(), show)
		},
	}
	c.Flags().BoolVar(&which.behind, "behind", false, "only those where messages have been waiting for more than a minute")
	c.Flags().BoolVar(&which.offline, "offline", false, "only those that are not connected (with --behind: these, too)")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	c.Flags().BoolVar(&watch, "watch", false, "show them again every two seconds, until interrupted")
	c.AddCommand(showCommand(f), revokeCommand(f), replaceCommand(f), forgetCommand(f))
	return c
}

// watchLoop calls show until the user has seen enough. A hub that restarts is waited for, once it
// has answered.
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
		if err := show(); err != nil && !errors.Is(err, context.Canceled) {
			fmt.Fprintf(os.Stderr, "hub: %v\n", err)
		}
	}
}

// clearScreen has a terminal begin anew; in a file one table follows the other.
func clearScreen(out io.Writer) {
	if cli.IsTerminal(out) {
		fmt.Fprint(out, "\x1b[H\x1b[2J\x1b[3J")
	}
}

// of returns the edges that are wanted.
func (s selection) of(all []fleet.Edge) []fleet.Edge {
	if s == (selection{}) {
		return all
	}
	return slices.DeleteFunc(slices.Clone(all), func(e fleet.Edge) bool {
		return (!s.behind || e.State != fleet.Behind) && (!s.offline || e.Online)
	})
}
