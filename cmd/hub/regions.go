package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/fleet/commands/overview"
	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/node"
)

// writeClusters prints the table of `hub edges` for each cluster, the hub's own first.
func writeClusters(out io.Writer, list *overview.EdgeList, which selection) error {
	if err := writeEdges(out, &list.Report, which); err != nil {
		return err
	}
	for _, c := range list.Others {
		if c.Report == nil {
			fmt.Fprintf(out, "\ncluster %s: its edges are not listed, because %s\n", c.Cluster, c.Silent)
			continue
		}
		fmt.Fprintf(out, "\ncluster %s: ", c.Cluster)
		if err := writeEdges(out, c.Report, which); err != nil {
			return err
		}
	}
	return nil
}

// selectEdges removes the edges that the filter flags leave out, in all clusters.
func (s selection) selectEdges(list *overview.EdgeList) {
	list.Edges = s.of(list.Edges)
	for _, c := range list.Others {
		if c.Report != nil {
			c.Edges = s.of(c.Edges)
		}
	}
}

// reportOn returns the report of the first cluster that has edges of a name or a key, with only those edges.
func reportOn(list *overview.EdgeList, edge string) *fleet.Report {
	for _, c := range append([]overview.ClusterEdges{{Report: &list.Report}}, list.Others...) {
		if c.Report == nil {
			continue
		}
		c.Edges = slices.DeleteFunc(c.Edges, func(e fleet.Edge) bool { return e.Name != edge && e.ID != edge })
		if len(c.Edges) > 0 {
			return c.Report
		}
	}
	return &list.Report
}

// nameOtherClusters makes a command say which clusters it has left out. edges returns the name or the pattern
// in the command's arguments, or "".
func nameOtherClusters(f *cli.Flags, c *cobra.Command, edges func(args []string) string) *cobra.Command {
	run := c.RunE
	c.RunE = func(cmd *cobra.Command, args []string) error {
		err := run(cmd, args)
		var clusters []string
		if pattern := edges(args); pattern != "" && (err == nil || node.ExitCode(err) == node.ExitFailure) {
			_ = f.Do(cmd, overview.OtherClustersCommand, pattern, &clusters) // it is only a hint
		}
		if len(clusters) > 0 {
			fmt.Fprintf(cmd.ErrOrStderr(), "hub: each cluster manages its own edges, so run this command also in: %s\n", escape.Line(strings.Join(clusters, ", ")))
		}
		return err
	}
	return c
}

func firstArgument(args []string) string {
	if len(args) == 0 {
		return ""
	}
	return args[0]
}

func allEdges([]string) string { return "*" }
