package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"petiole/hub/commands/erase"
	"petiole/hub/commands/overview"
	"petiole/hub/sink"
	"petiole/internal/app"
	"petiole/internal/cli"
	"petiole/internal/fleet"
	"petiole/internal/fleet/book"
)

// erasureReport is the result of `hub erase`.
type erasureReport struct {
	Reason string        `json:"reason"`
	Time   time.Time     `json:"time"`
	Tables []erasedTable `json:"tables"`           // those that know the reason, or cannot tell
	Silent []string      `json:"silent,omitempty"` // as in [erase.Answer]
	Gone   bool          `json:"gone"`             // the hub has no copy, nor has an edge that can report
	Yours  []string      `json:"still_yours"`      // the places that the command does not reach

	action sink.EraseAction
}

type erasedTable struct {
	erase.Table
	Copies []erase.Copies `json:"copies"`
	// Complete is the time up to which the table has all that the edges have acknowledged, apart from gaps.
	// It is zero if that is unknown.
	Complete time.Time `json:"complete_through,omitzero"`
	// Awaited has the edges that may have later sales without a row, and can deliver them. The slowest is first.
	Awaited []string `json:"awaited_edges,omitempty"`
	// Gaps counts the edges with an open gap.
	Gaps uint64 `json:"edges_with_gaps,omitempty"`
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
		t.Others = append(t.Others, erase.Importers(&t.Table, edges)...)
		t.setComplete(&periods, erase.Admitted(&t.Table, edges))
	}
	return nil
}

// setComplete sets Complete, Awaited and Gaps.
func (t *erasedTable) setComplete(periods *book.Report, admitted map[string]bool) {
	id := blockID{t.Account, t.Stream, t.Sink}
	i := slices.IndexFunc(periods.Blocks, func(b book.Block) bool { return idOf(&b) == id })
	if i < 0 || len(periods.Silent) > 0 {
		return
	}
	t.Complete = periods.Until
	since := map[string]time.Time{}
	for _, shop := range periods.Blocks[i].Shops {
		if book.Worst(shop.Periods, periods.Interval) == book.Gap {
			t.Gaps++
		}
		k := slices.IndexFunc(shop.Periods, func(p book.Period) bool { return p.State == book.Waiting })
		if k < 0 {
			continue
		}
		since[shop.Edge] = shop.Periods[k].Since
		t.Complete = fleet.Earlier(t.Complete, since[shop.Edge])
		name, _, _ := strings.Cut(shop.Edge, " / ") // a site delivers for its edges
		if admitted[name] {
			t.Awaited = append(t.Awaited, shop.Edge)
		}
	}
	slices.SortStableFunc(t.Awaited, func(a, b string) int { return since[a].Compare(since[b]) })
}

// everyTable reports whether all sinks have answered, and ok accepts each table.
func (r *erasureReport) everyTable(ok func(*erasedTable) bool) bool {
	fails := func(t erasedTable) bool { return t.Problem != "" || t.Lost > 0 || !ok(&t) }
	return len(r.Silent) == 0 && !slices.ContainsFunc(r.Tables, fails)
}

// erased reports whether the hub has no message of the rows, and the table no second row that may repeat one.
func (t *erasedTable) erased() bool { return t.Overwritten && len(t.Doubles) == 0 }

func (r *erasureReport) allGone() bool {
	return r.everyTable(func(t *erasedTable) bool {
		return t.erased() && !slices.ContainsFunc(t.Copies, func(c erase.Copies) bool { return c.State.Pending() })
	})
}

// succeeded reports whether the exit code is 0.
func (r *erasureReport) succeeded() bool {
	switch r.action {
	case sink.Mark:
		return r.everyTable((*erasedTable).erased)
	case sink.Forget:
		return r.everyTable(func(*erasedTable) bool { return true })
	}
	return r.Gone
}

// uncovered returns t.Others without the tables that have rows of this erasure, and without their streams.
// Tables in two databases may have one label, so each takes only one entry away.
func (r *erasureReport) uncovered(t *erasedTable) []string {
	places := slices.Clone(t.Others)
	remove := func(place string) {
		if i := slices.Index(places, place); i >= 0 {
			places = slices.Delete(places, i, i+1)
		}
	}
	for i := range r.Tables {
		other := &r.Tables[i]
		stream := "stream " + other.Stream
		related := other.Account == t.Account && (other.Stream == t.Stream || slices.Contains(t.Others, stream))
		if other != t && related && other.Rows > 0 {
			remove(other.Label)
			remove(stream)
		}
	}
	return places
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
		for _, other := range r.uncovered(t) {
			add(other)
		}
		if t.Rows > 0 && t.Unsearched > 0 {
			add(fmt.Sprintf("the originals of %s that you have voided or corrected (in stream %s)", fleet.Plural(t.Unsearched, "other row", "other rows"), t.Stream))
		}
		for _, c := range t.Copies {
			if c.State == erase.Yours {
				add("the computer of " + c.Edge)
			}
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
