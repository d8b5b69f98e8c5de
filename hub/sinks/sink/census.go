package sink

import (
	"context"
	"strings"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
)

// This file counts a table's own rows for a command, one slice between two commits.

// Slice has a table's figures for some time.
type Slice struct {
	Until time.Time // the end of that time
	// Edges are by the column edge, which may recur. Of the stream's figures, they have those of the erased messages.
	Edges []RowTally

	Remembered bool // the table has records of its changes
	// Vanished has the time, ID and edge of each row whose message is erased, and that has gone without a record.
	Vanished []Row
}

// census is a count's pass through the table. It advances only while the pass through the stream is at the
// sink's position. So a message that the count reads later has been committed after all earlier slices.
type census struct {
	request *CountRequest
	next    time.Time // the rows before it are counted
	tallies map[section]*RowTally

	remembered bool   // see [Slice]
	vanished   []Row  // likewise
	erased     uint64 // the erased messages from the period's start up to next

	// exporters has the names that periods have for the values of the column edge, as far as messages have shown them.
	exporters map[string]string
}

func newCensus(req *CountRequest) *census {
	c := &census{request: req, exporters: map[string]string{}}
	c.restart()
	return c
}

func (c *census) restart() {
	*c = census{request: c.request, next: c.request.Since, tallies: map[section]*RowTally{}, exporters: c.exporters}
}

// add counts rows of an edge at a time.
func (c *census) add(edge string, at time.Time, t RowTally) {
	c.request.tallyIn(c.tallies, edge, at).Add(t)
}

// exporter returns the name that periods have for a value of the column edge.
func (c *census) exporter(edge string, periods Periods) string {
	if name, seen := c.exporters[edge]; seen {
		return name
	}
	return exporterOf(edge, periods)
}

// exporterOf returns the site in an edge's name, unless the edge has periods of its own.
func exporterOf(edge string, periods Periods) string {
	if periods[edge] != nil {
		return edge
	}
	site, _, _ := strings.Cut(edge, " / ")
	return site
}

// tally returns the first slice of some time.
func (w *writer) tally(ctx context.Context, within completeness.Interval) (slice Slice, err error) {
	err = w.call(ctx, func(ctx context.Context) (err error) {
		slice, err = w.table.Tally(ctx, within)
		return err
	})
	return slice, err
}

// censusDone reports whether the census has all that the count needs. The scan reads beyond the period,
// so the census goes on while later erasures may explain what the stream lacks.
func (c *orderedCount) censusDone() bool {
	end := c.order.Until
	unexplained := c.scan.front+c.scan.holes > c.overwritten()
	if unexplained && c.census.remembered {
		end = fleet.Later(end, c.order.placed)
	}
	return !c.census.next.Before(end)
}

// countSlice adds the next slice of the table to the census.
func (c *orderedCount) countSlice(ctx context.Context) error {
	since := c.census.next
	slice, err := c.w.tally(ctx, c.order.restOfDay(since))
	if err != nil {
		return err
	}
	c.census.next, c.census.remembered = slice.Until, slice.Remembered
	for _, t := range slice.Edges {
		c.census.erased += t.Messages
	}
	if !since.Before(c.order.Until) {
		return nil
	}
	for _, t := range slice.Edges {
		if edge := c.census.exporter(t.Edge, c.w.keeper.stored); c.order.matches(edge) {
			c.census.add(edge, since, t)
		}
	}
	c.census.vanished = append(c.census.vanished, slice.Vanished...)
	return nil
}

// addCensus adds the finished census to the count.
func (c *orderedCount) addCensus() {
	for _, t := range c.census.tallies {
		c.scan.tally(t.Edge, t.Since).Add(*t)
	}
	c.discountErased()
	for _, r := range c.census.vanished {
		r.exporter = c.census.exporter(r.Edge, c.w.keeper.stored)
		if c.order.matches(r.exporter) && r.Time.After(c.scan.trimmed) { // earlier rows may have gone for their age
			c.miss(&r, Presence{Vanished: true})
		}
	}
}

// overwritten counts the erased messages that the stream lacks.
func (c *orderedCount) overwritten() uint64 { return c.census.erased - min(c.census.erased, c.marked) }

// discountErased takes the erased messages out of those that the scan could not see, because the census has counted them.
func (c *orderedCount) discountErased() {
	s, overwritten := c.scan, c.overwritten()
	if s.front <= overwritten { // erasures may have taken the stream's beginning, so it counts like other holes
		s.holes += s.front
		s.holes -= min(s.holes, overwritten)
		s.trimmed = time.Time{}
	}
}

// countLateRow adds a message's row to the census, if that has passed its time.
func (c *orderedCount) countLateRow(r *Row, p Presence) {
	at := completeness.Stamp(r.Time)
	switch {
	case !at.Before(c.census.next):
	case at.Before(c.w.rewound()): // the row may be older than its message
		c.census.restart()
	case p.NoData:
		c.census.add(r.exporter, at, RowTally{Rows: 1, NoData: 1})
	default:
		c.census.add(r.exporter, at, RowTally{Rows: 1})
	}
}
