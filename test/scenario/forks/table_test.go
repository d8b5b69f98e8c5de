package forks

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/testkit/storetest"
	"petiole/test/scenario"
)

var alone = flag.Bool("alone", false, "give each cell a hub and an edge of its own")

func TestMain(m *testing.M) { os.Exit(storetest.RunInMemory(m)) }

// outcome is the result of one cell.
type outcome string

const (
	once      outcome = "each message once"
	reported  outcome = "counted repeats that fail a check"
	unnoticed outcome = "unreported repeats"
	missing   outcome = "missing messages"
)

// In the end each reader has each message of its origin once. Only the cells in exceptions differ.
func TestTable(t *testing.T) {
	for _, e := range events {
		groups := e.groups()
		for _, name := range slices.Sorted(maps.Keys(groups)) {
			t.Run(e.name+"/"+name, func(t *testing.T) {
				scenario.Run(t, 1, func(s *scenario.Site) { e.run(newWorld(s, e.nodes, groups[name])) })
			})
		}
	}
}

// groups divides the readers among worlds, because starting the programs takes most of the time. An
// exception runs alone, so that no other reader fails the check for it.
func (e event) groups() map[string][]reader {
	groups := map[string][]reader{}
	for _, r := range readers {
		name := "from-" + string(r.origin)
		if *alone || e.want(r) != once {
			name = r.name
		}
		groups[name] = append(groups[name], r)
	}
	return groups
}

func (e event) want(r reader) outcome {
	if slices.Contains(exceptions, e.name+"/"+r.name) {
		return reported
	}
	return once
}

func (e event) run(w *world) {
	e.play(w, e.save)
	w.deliver(1)
	time.Sleep(15 * time.Second) // for late repeats, and for the edge's report
	checks := w.check(w.hub) + w.check(w.edge)
	w.T.Logf("the checks say %q", checks)
	for _, c := range w.cells {
		if got, details := c.judge(checks); got != e.want(c.reader) {
			w.T.Errorf("%s/%s has %s, want %s: %s", e.name, c.reader.name, got, e.want(c.reader), details)
		}
	}
}

// judge compares what the reader has got with what its origin has now.
func (c *cell) judge(checks string) (_ outcome, details string) {
	var stored []int
	c.Must("read both ends", errors.Join(c.reader.collect(c), c.read(c.origin(), c.from, &stored)))
	times := map[int]int{}
	var lacks, repeats []int
	for _, n := range c.got {
		if times[n]++; times[n] > 1 {
			repeats = append(repeats, n)
		}
	}
	for _, n := range stored {
		if times[n] == 0 {
			lacks = append(lacks, n)
		}
	}
	details = fmt.Sprintf("it lacks %v, and repeats %v; the surplus is %d", lacks, repeats, c.surplus())
	switch {
	case len(lacks) > 0:
		return missing, details
	case len(repeats) == 0:
		return once, details
	case checks != "" && c.surplus() >= uint64(len(repeats)): // a restore may fail a check for other reasons too
		return reported, details
	}
	return unnoticed, details
}

// surplus returns the number of possible repeats in the hub's ledger.
func (c *cell) surplus() (msgs uint64) {
	r, err := c.hub.Edges()
	c.Must("list the edges", err)
	for _, x := range r.Edges[0].Exports {
		if x.Target() == c.to {
			msgs += x.Counts().PossibleDuplicates.Msgs
		}
	}
	return msgs
}

// check returns the complaints of `status --check`.
func (w *world) check(m *scenario.Machine) string {
	st, err := m.Status()
	w.Must("status of "+m.Name, err)
	var text strings.Builder
	for _, t := range st.Troubles() {
		fmt.Fprintf(&text, "%s: %s. ", m.Name, t.Text)
	}
	return text.String()
}
