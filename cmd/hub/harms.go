package main

import (
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"petiole/hub/change"
	"petiole/hub/commands/planning"
	"petiole/hub/devices"
	"petiole/internal/cli"
)

// harmPause is the time that a person has to interrupt a harmful change.
const harmPause = 15 * time.Second

func defineIntent(c *cobra.Command, i *planning.Intent) {
	c.Flags().BoolVar(&i.DryRun, "dry-run", false, "say what the command would do, and change nothing")
	c.Flags().BoolVar(&i.Yes, "yes", false, `accept the harms that the command marks with "!", without a wait or an alarm`)
}

func atTerminal() bool { return cli.IsTerminal(os.Stdin) && cli.IsTerminal(os.Stderr) }

// pauseBeforeHarm lets a person at a terminal interrupt a harmful change. A question would stop a script that runs
// there, so it only waits. try sends the request, and returns no harms after an error.
func pauseBeforeHarm(cmd *cobra.Command, intent *planning.Intent, try func() []devices.Harm) {
	if intent.Yes || intent.DryRun || !atTerminal() {
		return
	}
	intent.DryRun = true
	harms := try()
	intent.DryRun = false
	if len(harms) > 0 {
		writeHarms(cmd.ErrOrStderr(), "", change.Warnings(harms))
		fmt.Fprintf(cmd.ErrOrStderr(), "To change nothing, press Ctrl-C within %v. --yes skips this wait.\n", harmPause)
		time.Sleep(harmPause)
	}
}

// writeOutcome ends the output of `set`, `invite` and `replace`. remedy takes the change back.
func writeOutcome(cmd *cobra.Command, intent planning.Intent, harms []devices.Harm, remedy string) {
	switch {
	case intent.DryRun:
		fmt.Fprintf(cmd.ErrOrStderr(), "%s: this was a dry run, and nothing is changed\n", cmd.Root().Name())
	case len(harms) > 0 && !intent.Yes:
		fmt.Fprintf(cmd.ErrOrStderr(), "%s: if the harm marked with \"!\" is a mistake, %s; otherwise `hub ack` ends its alarm\n", cmd.Root().Name(), remedy)
	}
}

func writeHarms(out io.Writer, indent string, harms []change.Summary) {
	writeSome(out, harms, func(h change.Summary) {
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
