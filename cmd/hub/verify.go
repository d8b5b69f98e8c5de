package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/nodes"
	"petiole/internal/config/input"
	"petiole/node/ops/admin"
)

func verifyCommand(f *cli.Flags) *cobra.Command {
	var req nodes.VerifyRequest
	var asJSON bool
	c := &cobra.Command{
		Use:   "verify [STREAM]",
		Short: "Compare the replicas of all streams, or of one",
		Long: `Compare the replicas in a running cluster. Each node reads its copy and computes a digest
of messages, configuration, consumers and the edges' positions. A stream that keeps
changing is read at an agreed log index, which takes about a second.

The exit code is 0 if all replicas are present, current and equal; 1 if a replica is missing
or behind, or a stream changed too fast ("busy"); 2 if replicas differ.
"hub storage verify" checks the files of a stopped node.`,
		Args: optionalArg(&req.Stream, "stream"),
		RunE: func(cmd *cobra.Command, _ []string) error {
			var list []nodes.Comparison
			stop := cli.ShowWaiting(cmd, "the nodes read their replicas")
			err := askCluster(cmd, f, nodes.VerifyCommand, req, &list)
			stop()
			switch {
			case err != nil:
			case asJSON:
				err = cli.WriteJSON(cmd.OutOrStdout(), list)
			default:
				err = writeComparisons(cmd.OutOrStdout(), list)
			}
			return cmp.Or(err, nodes.WorstVerdict(list))
		},
	}
	accountFlag(c, &req.StreamFilter)
	req.Wait = 5 * time.Second
	c.Flags().Var((*input.DurationFlag)(&req.Wait), "wait", "how long to wait for missing replicas, and to try busy streams again")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

func writeComparisons(out io.Writer, list []nodes.Comparison) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "STREAM\tVERDICT\tREPLICAS")
	for _, c := range list {
		var names, details []string
		for _, d := range c.Replicas {
			names = append(names, d.Node)
			details = append(details, fmt.Sprintf("%s: %.16s at index %d", d.Node, d.Sum, d.Index))
		}
		text := strings.Join(append([]string{c.Problem}, details...), "\n\t\t")
		if c.Verdict == nodes.Equal {
			text = cmp.Or(strings.Join(names, ", "), "not replicated")
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", (&admin.Group{Account: c.Account, Name: c.Stream}).Label(), c.Verdict, text)
	}
	return w.Flush()
}
