package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"petiole/hub/commands/erase"
	"petiole/hub/sink"
	"petiole/internal/app"
	"petiole/internal/cli"
	"petiole/internal/escape"
	"petiole/internal/retry"
)

const (
	// lookPatience is how long a look waits for the hub's own messages. Each start of a hub searches for them again.
	lookPatience = 10 * time.Second
	// erasePatience is how long a running erasure may have a problem, as during a change of leader.
	erasePatience = 30 * time.Second
	// announceAfter is how long an erasure waits for one thing before it says so.
	announceAfter = 5 * time.Second
)

// eraseCommand returns `hub erase`.
func eraseCommand(f *cli.Flags) *cobra.Command {
	var yes, forget, asJSON bool
	c := &cobra.Command{
		Use:   "erase REASON",
		Short: "Erase the messages of the rows that you have changed with a reason",
		Long: `Erase the messages of the rows that your SQL has changed or deleted after
SET LOCAL petiole.reason = 'REASON'. The table's sink needs the setting remember.

With --yes the hub overwrites those messages and their duplicates, and does so again after
a restore. It can then never write their rows again, so back up the database after your SQL
and before --yes. The exit code is 0 once they are overwritten. If you interrupt the command,
the hub goes on. The copies at the edges expire by themselves.

Without --yes the command only looks. The exit code is 0 once the edges' copies have
gone too, and otherwise 1. It does not wait for a revoked or forgotten edge.

A restore of the database can undo an erasure, and the check then fails. Repeat your SQL and
the command. If no row needs that, --forget ends the alarm.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return usage("%s takes one reason: put it in quotes", cmd.CommandPath())
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			req := sink.EraseRequest{Reason: args[0]}
			switch {
			case !utf8.ValidString(req.Reason): // JSON would turn it into another
				return usage("the reason must be in UTF-8")
			case yes && forget:
				return usage("give --yes or --forget, not both")
			case yes:
				req.Action = sink.Mark
			case forget:
				req.Action = sink.Forget
			}
			r, err := runErasure(cmd, f, req)
			if err != nil {
				return err
			}
			if asJSON {
				err = cli.WriteJSON(cmd.OutOrStdout(), r)
			} else {
				err = r.write(cmd.OutOrStdout())
			}
			if err == nil && !r.succeeded() {
				return app.Exit(app.ExitFailure, errors.New(""))
			}
			return err
		},
	}
	c.Flags().BoolVar(&yes, "yes", false, "erase, and wait until the hub has overwritten the messages")
	c.Flags().BoolVar(&forget, "forget", false, "end the alarm for an erasure that the table has lost")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

// awaitErasure repeats a request while marked messages wait. A new leader takes each request as the first.
func awaitErasure(cmd *cobra.Command, f *cli.Flags, req sink.EraseRequest) (*erase.Answer, error) {
	notice := waitNotice{out: cmd.ErrOrStderr(), status: cli.ShowStatus(cmd)}
	defer notice.status("")
	began := time.Now()
	var working time.Time // when the hub last said what it waits for, without a problem
	for {
		a := &erase.Answer{}
		err := askHub(cmd, f, erase.Command, req, a)
		waits, troubled := progressOf(a)
		switch {
		case req.Action == sink.Forget, req.Action == sink.Look && time.Since(began) >= lookPatience:
			return a, err
		case err != nil || troubled:
			if time.Since(working) >= erasePatience {
				return a, err
			}
		case waits == "":
			return a, nil
		default:
			working = time.Now()
		}
		notice.show(cmp.Or(waits, "the hub"))
		if !retry.Sleep(cmd.Context(), min(time.Second/2+time.Since(began)/20, 5*time.Second)) {
			return nil, cmd.Context().Err()
		}
	}
}

// waitNotice says what a command waits for: at once on a terminal, and in a line of its own if that lasts.
type waitNotice struct {
	out    io.Writer
	status func(string)

	subject string
	since   time.Time // zero once the subject has its line
}

func (n *waitNotice) show(subject string) {
	if subject != n.subject {
		n.subject, n.since = subject, time.Now()
	}
	text := "waiting for " + escape.Line(subject)
	if !n.since.IsZero() && time.Since(n.since) >= announceAfter {
		n.since = time.Time{}
		n.status("")
		fmt.Fprintln(n.out, text)
	}
	n.status(text)
}

// progressOf returns what an erasure waits for, and whether a part of the hub cannot tell.
func progressOf(a *erase.Answer) (waits string, troubled bool) {
	for i := range a.Tables {
		waits = cmp.Or(waits, a.Tables[i].Waits)
		troubled = troubled || a.Tables[i].Problem != ""
	}
	return waits, troubled || len(a.Silent) > 0
}
