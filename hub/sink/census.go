package sink

import (
	"context"
	"slices"
	"strings"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/book"
)

// This file counts a table's own rows for a command, one slice between two commits.

// Slice has a table's figures for some time.
type Slice struct {
	Until time.Time // the end of that time
	Edges []Tally   // by the column edge; they lack the stream's figures
}

// census is a count's pass through the table. It advances only while the pass through the stream is at the
// sink's position. So a message that the count reads later has been committed after all earlier slices.
type census struct {
	request *CountRequest
	next    time.Time // the rows before it are counted
	tallies map[section]*Tally

	// exporters has the names that periods have for the values of the column edge, as far as messages have shown them.
	exporters map[string]string
}

func newCensus(req *CountRequest) *census {
	c := &census{request: req, exporters: map[string]string{}}
	c.restart()
	return c
}

func (c *census) restart() { c.next, c.tallies = c.request.Since, map[section]*Tally{} }

func (c *census) done() bool { return !c.next.Before(c.request.Until) }

// rest returns the time that the next slice may cover. It has at most one day, and so locks few partitions.
func (c *census) rest() book.Interval {
	rest := book.Interval{Since: c.next, Until: c.request.Until}
	if i := slices.IndexFunc(c.request.Midnights, c.next.Before); i >= 0 {
		rest.Until = fleet.Earlier(rest.Until, c.request.Midnights[i])
	}
	return rest
}

// add counts rows of an edge at a time.
func (c *census) add(edge string, at time.Time, t Tally) {
	c.request.tallyIn(c.tallies, edge, at).Add(t)
}

// exporter returns the name that periods have for a value of the column edge.
func (c *census) exporter(edge string, periods Periods) string {
	if name, seen := c.exporters[edge]; seen {
		return name
	}
	if periods[edge] != nil {
		return edge
	}
	site, _, _ := strings.Cut(edge, " / ")
	return site
}

// countSlice adds the next slice of the table to the census.
func (c *orderedCount) countSlice(ctx context.Context) error {
	var slice Slice
	rest := c.census.rest()
	err := c.w.call(ctx, func(ctx context.Context) (err error) {
		slice, err = c.w.table.Tally(ctx, rest)
		return err
	})
	if err != nil {
		return err
	}
	for _, t := range slice.Edges {
		if edge := c.census.exporter(t.Edge, c.w.keeper.stored); c.order.matches(edge) {
			c.census.add(edge, rest.Since, t)
		}
	}
	c.census.next = slice.Until
	return nil
}

// countLateRow adds a message's row to the census, if that has passed its time.
func (c *orderedCount) countLateRow(r *Row, p Presence) {
	at := book.Stamp(r.Time)
	switch {
	case !at.Before(c.census.next):
	case at.Before(c.w.rewound()): // the row may be older than its message
		c.census.restart()
	case p.NoData:
		c.census.add(r.exporter, at, Tally{Rows: 1, NoData: 1})
	default:
		c.census.add(r.exporter, at, Tally{Rows: 1})
	}
}
