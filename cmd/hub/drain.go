package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/nodes"
	"petiole/internal/config/input"
)

func drainCommand(f *cli.Flags) *cobra.Command {
	var req nodes.DrainRequest
	c := &cobra.Command{
		Use:   "drain [NODE]",
		Short: "Move streams and leaderships off a node before maintenance",
		Long: `Move streams and leaderships off a node, by default the one that this command connects to.
Until --undo, even across restarts, the node holds only the replicas that no other node can
take. It keeps its clients and edges. The edges move to other nodes when it stops.

The exit code is 0 if the node can stop without interrupting a stream.`,
		Args: optionalArg(&req.Node, "node"),
		RunE: func(cmd *cobra.Command, _ []string) error {
			var r nodes.DrainReport
			if err := askCluster(cmd, f, nodes.DrainCommand, req, &r); err != nil {
				return err
			}
			switch out := cmd.OutOrStdout(); {
			case req.Undo:
				fmt.Fprintf(out, "node %s takes streams again; `hub rebalance` gives it its share\n", r.Node)
			case len(r.Needed) > 0:
				return fmt.Errorf("node %s is draining, but these have no majority without it: %s; start the other nodes, or add one that fits their placement", r.Node, shortList(r.Needed))
			case len(r.Moving) > 0:
				return fmt.Errorf("node %s is still handing over %s; repeat the command to wait longer", r.Node, shortList(r.Moving))
			case len(r.Kept) > 0:
				fmt.Fprintf(out, "node %s leads no stream and can stop; no other node can take its replicas of %s\n", r.Node, shortList(r.Kept))
			default:
				fmt.Fprintf(out, "node %s is empty and can stop\n", r.Node)
			}
			return nil
		},
	}
	c.Flags().BoolVar(&req.Undo, "undo", false, "let the node take streams again")
	req.Wait = 10 * time.Minute
	c.Flags().Var((*input.DurationFlag)(&req.Wait), "wait", "how long to wait; draining continues afterwards")
	return c
}

// shortList joins the first five names and counts the rest.
func shortList(names []string) string {
	const most = 5
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}
