package sources

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Request asks an edge for a [Listing].
type Request struct {
	Edge   string `json:"edge,omitempty"`   // its name or device key, at a hub
	Forget string `json:"forget,omitempty"` // forget the sources that match this pattern, and list none
}

// Listing describes an edge's sources. Its times are by the edge's clock.
type Listing struct {
	Time      time.Time `json:"time"`
	Sources   []Row     `json:"sources"`
	More      int       `json:"more,omitempty"` // the sources that are left out, because the list is too long
	Forgotten int       `json:"forgotten,omitempty"`
	Private   []string  `json:"private_exports,omitempty"` // the exports whose sources the hub may not see
}

// Row describes one source.
type Row struct {
	Export      string    `json:"export"` // the hub's stream
	Source      string    `json:"source"`
	LastMessage time.Time `json:"last_message"`
	LastUsable  time.Time `json:"last_usable,omitzero"`
	State       string    `json:"state"` // for display
	Quiet       bool      `json:"quiet,omitempty"`
	Lacks       []string  `json:"lacks,omitempty"`     // the absent fields that fail the check
	Omits       []string  `json:"omits,omitempty"`     // the other fields that it once had
	NeverHad    []string  `json:"never_had,omitempty"` // the other fields that only other sources have
}

// Rows describes the table's sources, in no order.
func (t *Table) Rows(export string) []Row {
	rows, peers := make([]Row, 0, len(t.byName)), t.peers()
	for _, s := range t.byName {
		r := Row{Export: export, Source: strings.ToValidUTF8(s.name, "*"), LastMessage: timeOf(s.last), LastUsable: timeOf(s.usable), Quiet: s.quiet}
		r.Lacks, r.Omits, r.NeverHad = t.gaps(s, peers)
		r.State = r.describe(s.learnt())
		rows = append(rows, r)
	}
	return rows
}

func (r *Row) describe(learnt bool) string {
	var words []string
	if r.Quiet {
		words = append(words, "quiet")
	}
	for _, name := range r.Lacks {
		words = append(words, "lacks "+strconv.Quote(name))
	}
	for _, name := range r.Omits {
		words = append(words, "omits "+strconv.Quote(name))
	}
	for _, name := range r.NeverHad {
		words = append(words, "never had "+strconv.Quote(name))
	}
	if !learnt && words == nil {
		words = append(words, "learning")
	}
	return cmp.Or(strings.Join(words, ", "), "well")
}

func (r *Row) rank() int {
	switch {
	case r.Quiet, len(r.Lacks) > 0:
		return 0
	case len(r.Omits)+len(r.NeverHad) > 0:
		return 1
	}
	return 2
}

// Sort puts the failing sources first, and then orders by export and name.
func Sort(rows []Row) {
	slices.SortFunc(rows, func(a, b Row) int {
		return cmp.Or(a.rank()-b.rank(), strings.Compare(a.Export, b.Export), strings.Compare(a.Source, b.Source))
	})
}

// Limit returns the listing with at most n rows.
func (l Listing) Limit(n int) Listing {
	n = min(n, len(l.Sources))
	l.Sources, l.More = slices.Clone(l.Sources[:n]), l.More+len(l.Sources)-n
	return l
}
