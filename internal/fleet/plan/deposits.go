package plan

import (
	"cmp"
	"slices"
	"strings"

	"petiole/internal/base/subject"
)

// Deposit is an alias at a place that stores messages: a stream, or without Stream the retained messages of
// the link's account. It outlasts its cause, so an edge saves it.
type Deposit struct {
	Account string `json:"account"`
	Stream  string `json:"stream,omitempty"`
	Subject string `json:"subject"`
	Denied  string `json:"denied"`
	Cause   string `json:"cause"`
	Depth   int    `json:"depth"` // the steps that led here; see exactSteps
	Ended   bool   `json:"-"`     // as in [Alias]
}

func (d Deposit) place() Place { return Place{Account: d.Account, Stream: d.Stream} }

func (d Deposit) alias() Alias {
	return Alias{Subject: d.Subject, Denied: d.Denied, Cause: d.Cause, Ended: true, glob: IsGlob(d.Subject)}
}

// Has reports whether a message on subj may be one of the copies.
func (d Deposit) Has(subj string) bool { return d.alias().Overlaps(subj) }

// Bound returns a pattern without globs that covers the subjects of the copies.
func (d Deposit) Bound() string {
	tokens := strings.Split(d.Subject, ".")
	if i := slices.IndexFunc(tokens, IsGlob); i >= 0 {
		tokens = append(tokens[:i], ">")
	}
	return strings.Join(tokens, ".")
}

// Deposits returns a sorted list, which the caller must not change.
func (c *Copies) Deposits() []Deposit {
	if c == nil {
		return nil
	}
	return c.deposits
}

// finish completes the walk of the present causes, adds the earlier deposits that it has not found, and
// sets the aliases and deposits of c.
func (c *Copies) finish(w *walk, earlier []Deposit, steps []Step) {
	w.run()
	earlier = slices.DeleteFunc(slices.Clone(earlier), func(d Deposit) bool { return !c.stillDenies(d, steps) })
	for _, d := range earlier {
		if d.Stream != "" {
			w.add(d.place(), d.alias(), d.Depth)
		}
	}
	w.run() // a new source would copy a stream's old messages, but no step takes retained ones
	for _, d := range earlier {
		if d.place() == c.link {
			w.add(c.link, d.alias(), d.Depth)
		}
	}
	c.aliases = map[Place][]Alias{}
	for _, v := range w.renamed() {
		p, a := v.place, v.alias
		c.aliases[p] = append(c.aliases[p], a)
		if p.Stream != "" && !p.Unmapped || p == c.link && !a.shown {
			c.deposits = append(c.deposits, Deposit{p.Account, p.Stream, a.Subject, a.Denied, a.Cause, v.depth, a.Ended})
		}
	}
	slices.SortFunc(c.deposits, func(a, b Deposit) int {
		return cmp.Or(cmp.Compare(a.Account, b.Account), cmp.Compare(a.Stream, b.Stream), cmp.Compare(a.Subject, b.Subject),
			cmp.Compare(a.Denied, b.Denied), cmp.Compare(a.Cause, b.Cause))
	})
}

// stillDenies reports whether an earlier deposit counts under the present deny. If the owner has edited its
// item while the cause exists, the walk finds what is denied now.
func (c *Copies) stillDenies(d Deposit, steps []Step) bool {
	if slices.Contains(c.own.Deny, d.Denied) {
		return true
	}
	overlaps := c.own.denies(d.Denied, subject.Overlaps) != "" || slices.ContainsFunc(c.own.Deny, Deposit{Subject: d.Denied}.Has)
	return overlaps && !slices.ContainsFunc(steps, func(s Step) bool { return s.Cause == d.Cause })
}
