package main

import (
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/fleet/change"
	"petiole/hub/fleet/commands/planning"
)

func defineIntent(c *cobra.Command, i *planning.Intent) {
	c.Flags().BoolVar(&i.DryRun, "dry-run", false, "say what the command would do, and change nothing")
	c.Flags().BoolVar(&i.Yes, "yes", false, "make the change although the command warns of a risk")
}

func atTerminal() bool { return cli.IsTerminal(os.Stdin) && cli.IsTerminal(os.Stderr) }

// writeOutcome ends the output of `set`, `invite` and `replace`.
func writeOutcome(cmd *cobra.Command, intent planning.Intent) {
	if intent.DryRun {
		fmt.Fprintf(cmd.ErrOrStderr(), "%s: this was a dry run, and nothing is changed\n", cmd.Root().Name())
	}
}

func writeRiskyChanges(out io.Writer, indent string, riskyChanges []change.Summary) {
	writeSome(out, riskyChanges, func(h change.Summary) {
		cli.WriteLines(out, indent+"! ", h.Lines[:1])
		cli.WriteLines(out, indent+"  ", h.Lines[1:])
	})
}

// maxKinds is how many summaries of one list are printed, so that the output fits on a screen.
const maxKinds = 6

func writeSome(out io.Writer, list []change.Summary, write func(change.Summary)) {
	var others []string
	for i, s := range list {
		if i < maxKinds {
			write(s)
		} else {
			others = append(others, s.Edges...)
		}
	}
	if len(others) > 0 {
		slices.Sort(others)
		cli.WriteLines(out, "", []string{fmt.Sprintf("and %d more for %s; --json lists all", len(list)-maxKinds, change.Names(slices.Compact(others)))})
	}
}

// writeChanges prints the edges of each summary, and its lines below them.
func writeChanges(out io.Writer, list []change.Summary) {
	writeSome(out, list, func(s change.Summary) {
		cli.WriteLines(out, "", []string{change.Names(s.Edges)})
		cli.WriteLines(out, "  ", s.Lines)
	})
}

// writeAdvice prints lines that scripts must not find on standard output.
func writeAdvice(cmd *cobra.Command, lines []string) {
	cli.WriteLines(cmd.ErrOrStderr(), cmd.Root().Name()+": ", lines)
}
