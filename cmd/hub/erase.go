package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"petiole/hub/commands/erase"
	"petiole/hub/commands/overview"
	"petiole/hub/sink"
	"petiole/internal/app"
	"petiole/internal/cli"
	"petiole/internal/escape"
	"petiole/internal/fleet"
	"petiole/internal/fleet/book"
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

With --yes the hub overwrites those messages and their duplicates, which cannot be undone.
It does so again after a restore. The exit code is 0 once they are overwritten. If you
interrupt the command, the hub goes on. The copies at the edges expire by themselves.

Without --yes the command only looks. The exit code is 0 once the edges' copies have
gone too, and otherwise 1.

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

// erasureReport is the result of `hub erase`.
type erasureReport struct {
	Reason string        `json:"reason"`
	Time   time.Time     `json:"time"`
	Tables []erasedTable `json:"tables"`           // those that know the reason, or cannot tell
	Silent []string      `json:"silent,omitempty"` // as in [erase.Answer]
	Gone   bool          `json:"gone"`             // the hub and the edges have no copy
	Yours  []string      `json:"still_yours"`      // the places that the command does not reach

	action sink.EraseAction
}

type erasedTable struct {
	erase.Table
	Copies []erase.Copies `json:"copies"`
	// Complete is the time up to which the table has all that the edges have acknowledged, apart from gaps.
	// It is zero if that is unknown.
	Complete time.Time `json:"complete_through,omitzero"`
	// Awaited has the edges that may have later sales without a row, the slowest first.
	Awaited []string `json:"awaited_edges,omitempty"`
}

var errUnknownReason = errors.New("no row was changed with this reason: run your UPDATE or DELETE after SET LOCAL petiole.reason = '…', in one transaction")

// runErasure runs a request, and adds what the hub knows about the edges.
func runErasure(cmd *cobra.Command, f *cli.Flags, req sink.EraseRequest) (*erasureReport, error) {
	a, err := awaitErasure(cmd, f, req)
	if err != nil {
		return nil, err
	}
	r := &erasureReport{Reason: req.Reason, Time: time.Now(), Tables: []erasedTable{}, Silent: a.Silent, action: req.Action}
	for _, t := range a.Tables {
		if t.Rows+t.Lost > 0 || t.Forgotten || t.Problem != "" {
			r.Tables = append(r.Tables, erasedTable{Table: t, Copies: []erase.Copies{}})
		}
	}
	if len(r.Tables)+len(r.Silent) == 0 {
		return nil, app.Exit(app.ExitData, errUnknownReason)
	}
	if slices.ContainsFunc(r.Tables, func(t erasedTable) bool { return t.Rows > 0 }) {
		if err := r.addEdges(cmd, f); err != nil {
			return nil, fmt.Errorf("the hub does not list its edges, so repeat the command: %w", err)
		}
	}
	r.Gone, r.Yours = r.allGone(), r.stillYours()
	return r, nil
}

// awaitErasure repeats a request while marked messages wait. A new leader takes each request as the first.
func awaitErasure(cmd *cobra.Command, f *cli.Flags, req sink.EraseRequest) (*erase.Answer, error) {
	show := cli.ShowStatus(cmd)
	defer show("")
	began := time.Now()
	var working time.Time // when the hub last had work, and no problem
	announced := map[string]bool{}
	for {
		a := &erase.Answer{}
		err := askHub(cmd, f, erase.Command, req, a)
		waits, troubled := progressOf(a)
		switch {
		case req.Action == sink.Forget, req.Action == sink.Look && time.Since(began) >= lookPatience:
			return a, err
		case err == nil && waits != "":
			working = time.Now()
		case err == nil && !troubled, time.Since(working) >= erasePatience:
			return a, err
		}
		show("waiting for " + cmp.Or(waits, "the hub"))
		subject, _, _ := strings.Cut(waits, ", which") // a percentage follows
		if waits != "" && !announced[subject] && time.Since(began) >= announceAfter {
			announced[subject] = true
			show("")
			fmt.Fprintln(cmd.ErrOrStderr(), "waiting for "+escape.Line(waits))
		}
		if !retry.Sleep(cmd.Context(), min(time.Second/2+time.Since(began)/20, 5*time.Second)) {
			return nil, errors.New("interrupted, but the hub goes on: repeat the command to see how far it is")
		}
	}
}

// progressOf returns what an erasure waits for, and whether a part of the hub cannot tell.
func progressOf(a *erase.Answer) (waits string, troubled bool) {
	for i := range a.Tables {
		waits = cmp.Or(waits, a.Tables[i].Waits)
		troubled = troubled || a.Tables[i].Problem != ""
	}
	return waits, troubled || len(a.Silent) > 0
}

// addEdges adds the edges' copies, and how far each table is complete.
func (r *erasureReport) addEdges(cmd *cobra.Command, f *cli.Flags) error {
	var periods book.Report
	req := book.Request{Interval: book.Interval{Since: time.Unix(0, 0)}, Fresh: true} // the edges' answers bring their reports too
	if err := askHub(cmd, f, book.ReportCommand, req, &periods); err != nil {
		return err
	}
	var list overview.EdgeList
	if err := askHub(cmd, f, overview.EdgesCommand, nil, &list); err != nil {
		return err
	}
	edges := list.Edges
	for _, other := range list.Others {
		if other.Report != nil {
			edges = append(edges, other.Edges...)
		} else if name := "cluster " + other.Cluster; !slices.Contains(r.Silent, name) {
			r.Silent = append(r.Silent, name)
		}
	}
	for i := range r.Tables {
		t := &r.Tables[i]
		t.Copies = erase.JudgeCopies(&t.Table, edges, r.Time)
		t.setComplete(&periods)
	}
	return nil
}

// setComplete sets Complete and Awaited.
func (t *erasedTable) setComplete(periods *book.Report) {
	i := slices.IndexFunc(periods.Blocks, func(b book.Block) bool { return idOf(&b) == blockID{t.Account, t.Stream, t.Sink} })
	if i < 0 || len(periods.Silent) > 0 {
		return
	}
	t.Complete = periods.Until
	since := map[string]time.Time{}
	for _, shop := range periods.Blocks[i].Shops {
		if k := slices.IndexFunc(shop.Periods, func(p book.Period) bool { return p.State == book.Waiting }); k >= 0 {
			since[shop.Edge] = shop.Periods[k].Since
			t.Complete = fleet.Earlier(t.Complete, since[shop.Edge])
			t.Awaited = append(t.Awaited, shop.Edge)
		}
	}
	slices.SortStableFunc(t.Awaited, func(a, b string) int { return since[a].Compare(since[b]) })
}

// everyTable reports whether all sinks have answered, and ok accepts each table.
func (r *erasureReport) everyTable(ok func(*erasedTable) bool) bool {
	return len(r.Silent) == 0 && !slices.ContainsFunc(r.Tables, func(t erasedTable) bool { return t.Problem != "" || t.Lost > 0 || !ok(&t) })
}

func (r *erasureReport) allGone() bool {
	return r.everyTable(func(t *erasedTable) bool {
		return t.Overwritten && !slices.ContainsFunc(t.Copies, func(c erase.Copies) bool { return c.State != erase.Gone })
	})
}

// succeeded reports whether the exit code is 0.
func (r *erasureReport) succeeded() bool {
	switch r.action {
	case sink.Mark:
		return r.everyTable(func(t *erasedTable) bool { return t.Overwritten })
	case sink.Forget:
		return r.everyTable(func(*erasedTable) bool { return true })
	}
	return r.Gone
}

// stillYours returns the field Yours.
func (r *erasureReport) stillYours() []string {
	places := []string{"backups", "VACUUM", "tills"}
	add := func(place string) {
		if !slices.Contains(places, place) {
			places = append(places, place)
		}
	}
	for i := range r.Tables {
		t := &r.Tables[i]
		for _, other := range t.Others {
			add(other)
		}
		for _, c := range t.Copies {
			if c.Replaced {
				add("the replaced computer of " + c.Edge)
			}
		}
		if len(t.Edges) > len(t.Copies) {
			add("the senders of rows without an edge's name")
		}
	}
	return places
}
