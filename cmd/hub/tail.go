package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/tail"
	"petiole/internal/base/escape"
	"petiole/node/ops/admin"
)

// followEvery is how often `hub tail -f` asks for new messages.
const followEvery = 250 * time.Millisecond

// tailFlags are the flags of `hub tail`.
type tailFlags struct {
	tail.Request
	follow, json bool
	seq          string
}

// tailCommand returns `hub tail`.
func tailCommand(f *cli.Flags) *cobra.Command {
	var o tailFlags
	c := &cobra.Command{
		Use:   "tail STREAM",
		Short: "Show the newest messages of a stream",
		Long: `Show the newest messages of a stream: time, edge, subject and the start of the payload.
An exported message names its edge, and has that edge's time.

With --json, each line has a whole message. A payload that is not UTF-8 is in payload_base64.
The command consumes nothing. It works on each node of a cluster, but not from other machines.`,
		Args: optionalArg(&o.Stream, "stream"),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.Stream == "" {
				return usage("%s needs the name of a stream; `hub status` lists them", cmd.CommandPath())
			}
			if o.Lines < 0 {
				return usage("--lines: accepted: 0 or more")
			}
			if err := o.parseSeq(cmd); err != nil {
				return err
			}
			return o.run(cmd, f)
		},
	}
	flags := c.Flags()
	flags.SortFlags = false
	flags.BoolVarP(&o.follow, "follow", "f", false, "also show new messages, until interrupted")
	flags.IntVarP(&o.Lines, "lines", "n", 10, "begin with this `number` of messages")
	flags.StringVar(&o.seq, "seq", "", "show these `sequences` instead of the newest, such as 12-15")
	flags.StringVar(&o.Edge, "edge", "", "only messages from the edge of this `name`; * is any text")
	flags.StringVar(&o.Subject, "subject", "", "only messages whose `subject` at the hub matches, such as '*.pos.>'")
	flags.StringVar(&o.Account, "account", "", "the stream's `account` (default $G)")
	flags.BoolVar(&o.json, "json", false, "print JSON")
	return c
}

// parseSeq sets First and Last from --seq, which has one sequence or a range.
func (o *tailFlags) parseSeq(cmd *cobra.Command) error {
	if !cmd.Flags().Changed("seq") {
		return nil
	}
	if o.follow || cmd.Flags().Changed("lines") {
		return usage("--seq names all messages to show: leave out --follow and --lines")
	}
	first, last, isRange := strings.Cut(o.seq, "-")
	if !isRange {
		last = first
	}
	var errFirst, errLast error
	o.First, errFirst = strconv.ParseUint(first, 10, 64)
	o.Last, errLast = strconv.ParseUint(last, 10, 64)
	if errFirst != nil || errLast != nil || o.First == 0 || o.Last < o.First {
		return usage("--seq %q: accepted: a sequence such as 12, or a range such as 12-15", o.seq)
	}
	return nil
}

func (o *tailFlags) run(cmd *cobra.Command, f *cli.Flags) error {
	ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt)
	defer stop()
	view := tailView{out: verbatim(cmd.OutOrStdout()), notes: cmd.ErrOrStderr(), json: o.json, said: map[string]time.Time{}}
	for {
		page, err := o.ask(ctx, cmd, f)
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			o.From = &page.Cursor
			if err := view.write(time.Now(), &page); err != nil {
				return err
			}
			if !page.Cursor.Done() {
				continue
			}
		case o.follow && o.From != nil: // the hub restarts, or the stream changes its leader
			view.note(time.Now(), "trying again: "+err.Error())
		default:
			return err
		}
		if !o.follow {
			break
		}
		time.Sleep(followEvery)
	}
	switch {
	case view.shown > 0:
	case o.Subject != "" || o.Edge != "" || o.seq != "":
		fmt.Fprintf(view.notes, "hub: %s has no message to show for this filter; without it, you see the edges and the subjects at the hub\n", escape.Line(o.Stream))
	default:
		fmt.Fprintf(view.notes, "hub: %s has no message to show; -f waits for new ones\n", escape.Line(o.Stream))
	}
	return nil
}

func (o *tailFlags) ask(ctx context.Context, cmd *cobra.Command, f *cli.Flags) (page tail.Page, err error) {
	ctx, cancel := admin.WithPatience(ctx, 2*cli.CommandTimeout)
	defer cancel()
	var raw json.RawMessage // DoContext would escape the payloads, and so change their sizes
	if err := f.DoContext(ctx, cmd, tail.Command, o.Request, &raw); err != nil {
		return page, err
	}
	err = json.Unmarshal(raw, &page)
	return page, err
}
