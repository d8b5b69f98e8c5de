package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/fleet/commands/overview"
	"petiole/hub/sinks/erase"
	"petiole/hub/sinks/sink"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/node"
)

// erasureReport is the result of `hub erase`.
type erasureReport struct {
	Reason string        `json:"reason"`
	Time   time.Time     `json:"time"`
	Tables []erasedTable `json:"tables"`           // those that know the reason or the text, await an edge, or cannot tell
	Silent []string      `json:"silent,omitempty"` // as in [erase.Answer]
	Gone   bool          `json:"gone"`             // the hub has no copy, nor has an edge that can report
	Yours  []string      `json:"still_yours"`      // the places that the command does not reach

	action  sink.EraseAction
	hasText bool
}

type erasedTable struct {
	erase.Table
	Copies []erase.Copies `json:"copies"`
}

var errUnknownReason = errors.New("no row was changed with this reason: run your UPDATE or DELETE after SET LOCAL petiole.reason = '…', in one transaction")

// runErasure runs a request, and adds what the hub knows about the edges.
func runErasure(cmd *cobra.Command, f *cli.Flags, req sink.EraseRequest) (*erasureReport, error) {
	edges, silent, err := listEdges(cmd, f) // first, because what an edge delivers after the search must not count as gone
	if err != nil {
		return nil, err
	}
	a, err := lookAndErase(cmd, f, req)
	if err != nil {
		return nil, err
	}
	r := &erasureReport{Reason: req.Reason, Time: time.Now(), action: req.Action, hasText: req.Text != ""}
	r.Silent = slices.Compact(slices.Sorted(slices.Values(append(silent, a.Silent...))))
	r.setTables(a.Tables, edges)
	if len(r.Tables)+len(r.Silent) > 0 {
		r.Gone, r.Yours = r.allGone(), r.stillYours()
		return r, nil
	}
	if r.hasText {
		return nil, node.Exit(node.ExitData, fmt.Errorf("the text is in no row and no message, and %w", errUnknownReason))
	}
	return nil, node.Exit(node.ExitData, errUnknownReason)
}

// lookAndErase runs a request, but only looks if a table would get new marks while other rows may have the text.
// The SQL may then have changed another customer's rows, and an erasure cannot be undone.
func lookAndErase(cmd *cobra.Command, f *cli.Flags, req sink.EraseRequest) (*erase.Answer, error) {
	if req.Action == sink.Mark && req.Text != "" {
		look := sink.EraseRequest{Reason: req.Reason, Text: req.Text, Run: rand.Text()}
		a, err := awaitErasure(cmd, f, look)
		if err != nil || slices.ContainsFunc(a.Tables, mayHaveRowsLeft) {
			return a, err
		}
	}
	return awaitErasure(cmd, f, req)
}

// mayHaveRowsLeft reports whether a table has rows to mark, and no search has shown that no other row has the text.
func mayHaveRowsLeft(t erase.Table) bool {
	return t.Unmarked > 0 && (t.Found == nil || t.Found.Rows > 0)
}

// setTables keeps the tables that have something to report. A search covers also those without a row of the reason,
// because a shop may have yet to deliver one.
func (r *erasureReport) setTables(tables []erase.Table, edges []fleet.Edge) {
	var changed time.Time
	for i := range tables {
		changed = fleet.Later(changed, tables[i].Changed)
	}
	r.Tables = []erasedTable{}
	for _, table := range tables {
		t := erasedTable{Table: table, Copies: []erase.Copies{}}
		if t.Rows > 0 || r.hasText && !changed.IsZero() {
			t.Copies = erase.JudgeCopies(&table, changed, edges, r.Time)
			t.Others = append(t.Others, erase.Importers(&table, edges)...)
		}
		concerned := t.Rows+t.Lost > 0 || t.Forgotten || t.Problem != ""
		if concerned || r.searched() && (!t.clean() || t.awaitsEdges()) {
			r.Tables = append(r.Tables, t)
		}
	}
}

func (r *erasureReport) searched() bool { return r.hasText && r.action != sink.Forget }

// listEdges returns the edges with their newest reports, and the clusters that do not answer.
func listEdges(cmd *cobra.Command, f *cli.Flags) (edges []fleet.Edge, silent []string, _ error) {
	req := completeness.Request{Since: time.Unix(0, 0), Fresh: true} // the edges' answers bring their reports too
	if err := askHub(cmd, f, completeness.ReportCommand, req, &completeness.Report{}); err != nil {
		return nil, nil, err
	}
	var list overview.EdgeList
	if err := askHub(cmd, f, overview.EdgesCommand, nil, &list); err != nil {
		return nil, nil, err
	}
	edges = list.Edges
	for _, other := range list.Others {
		if other.Report != nil {
			edges = append(edges, other.Edges...)
		} else {
			silent = append(silent, "cluster "+other.Cluster)
		}
	}
	return edges, silent, nil
}

// everyTable reports whether all sinks have answered, and ok accepts each table.
func (r *erasureReport) everyTable(ok func(*erasedTable) bool) bool {
	fails := func(t erasedTable) bool { return t.Problem != "" || t.Lost > 0 || !ok(&t) }
	return len(r.Silent) == 0 && !slices.ContainsFunc(r.Tables, fails)
}

// clean reports whether the search has ended, and found nothing.
func (t *erasedTable) clean() bool {
	return t.Found != nil && t.Found.Rows+t.Found.Messages+t.Found.Reasons == 0
}

// erased reports whether the hub has no message of the rows, and nothing else that may name the customer.
func (t *erasedTable) erased() bool { return (t.Overwritten || t.Rows == 0) && t.clean() }

func (t *erasedTable) awaitsEdges() bool {
	return slices.ContainsFunc(t.Copies, func(c erase.Copies) bool { return c.State.Pending() })
}

func (r *erasureReport) allGone() bool {
	return r.everyTable(func(t *erasedTable) bool { return t.erased() && !t.awaitsEdges() })
}

// succeeded reports whether the exit code is 0.
func (r *erasureReport) succeeded() bool {
	switch {
	case r.action == sink.Mark && !r.hasText:
		return r.everyTable((*erasedTable).erased)
	case r.action == sink.Forget:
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
		for _, c := range t.Copies {
			if c.State == erase.Yours {
				add("the computer of " + c.Edge)
			}
			if c.Replaced {
				add("the replaced computer of " + c.Edge)
			}
		}
		if slices.ContainsFunc(t.Edges, func(e sink.EdgeCopies) bool { return e.Edge == "" }) {
			add("the senders of rows without an edge's name")
		}
		if t.Found != nil && t.Found.Unreadable > 0 {
			add(fmt.Sprintf("%s of %s that the search cannot read", fleet.Plural(t.Found.Unreadable, "payload", "payloads"), t.Label))
		}
	}
	return places
}
