package main

import (
	"cmp"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/hub/sinks/sink"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
)

// This file joins a count with the periods, into one line for each edge and day. It does no I/O.

// figure is a number of the sheet. The zero value does not apply, as the rows of a stream without a table.
type figure struct {
	n              int64
	known, unknown bool
}

var unknownFigure = figure{unknown: true}

func figureOf[N int64 | uint64](n N) figure { return figure{n: int64(n), known: true} }

func (f figure) plus(o figure) figure {
	if !f.known || !o.known {
		return unknownFigure
	}
	return figureOf(f.n + o.n)
}

// String returns the figure's cell.
func (f figure) String() string {
	switch {
	case f.known:
		return strconv.FormatInt(f.n, 10)
	case f.unknown:
		return "unknown"
	}
	return ""
}

// MarshalJSON returns a number, or null.
func (f figure) MarshalJSON() ([]byte, error) {
	if !f.known {
		return []byte("null"), nil
	}
	return json.Marshal(f.n)
}

// countRow is a line of the sheet. With a table, and if all is known:
//
//	Acknowledged + Extra = Rows + Duplicates + Deleted + Missing + Lost
type countRow struct {
	Name       string    `json:"name"` // as in [periodRow]
	Edge       string    `json:"edge"` // empty for messages that name none
	Since      time.Time `json:"since"`
	Until      time.Time `json:"until"`
	Messages   figure    `json:"messages"`
	Rows       figure    `json:"rows"`
	Duplicates figure    `json:"duplicates"`
	Missing    figure    `json:"missing"`
	NoData     figure    `json:"no_data"`
	Refilled   uint64    `json:"refilled,omitempty"`
	Sink       string    `json:"sink,omitempty"` // as in [periodRow]

	State        completeness.State `json:"state"`
	Reason       *string            `json:"reason"`
	Acknowledged figure             `json:"acknowledged"`
	Lost         figure             `json:"lost"`
	Deleted      figure             `json:"deleted"`
	Corrected    figure             `json:"corrected"`
	Erased       figure             `json:"erased"`
	Doubled      figure             `json:"doubled"`
	Extra        figure             `json:"extra"`

	taken   bool // a restore or a deletion of the stream has taken messages of the line
	inDoubt bool // the stream has holes that may be messages of the line
}

// edgeText names the line's edge in a sentence.
func (r *countRow) edgeText() string { return cmp.Or(r.Edge, "the hub's own clients") }

// edgePeriods has the periods of each edge.
type edgePeriods map[string][]completeness.Period

// blockCount is a block's count.
type blockCount struct {
	*sink.Count
	// atHub has each edge's periods in the stream of a sink, from just before the count.
	atHub edgePeriods
}

// countRows yields the lines of all blocks.
func (v *periodView) countRows(yield func(countRow) bool) {
	ambiguous := v.ambiguous()
	for _, b := range v.shown() {
		for _, row := range v.sheet(&b) {
			if ambiguous {
				row.Sink = b.Sink
			}
			if !yield(row) {
				return
			}
		}
	}
}

// sheet returns a line for each edge and day, also for those without messages. A failed count has none.
func (v *periodView) sheet(b *completeness.Block) (rows []countRow) {
	c := v.counts[idOf(b)]
	if c == nil || c.Problem != "" {
		return nil
	}
	cuts := []time.Time{v.Since, v.Until}
	if v.byDay {
		cuts = slices.Insert(cuts, 1, midnights(v.Interval, v.zone)...)
	}
	periods, tallies := periodsByEdge(b), c.Tallies
	duplicates := duplicatesOf(tallies)
	mayHaveOthers := len(b.Shops) > 1 || v.some
	for _, edge := range countedEdges(b, c.Count) {
		losses := lossesOf(periods[edge], c.atHub[edge])
		for i, since := range cuts[:len(cuts)-1] {
			t := sink.RowTally{Edge: edge}
			if len(tallies) > 0 && tallies[0].Edge == edge && tallies[0].Since.Equal(since) {
				t, tallies = tallies[0], tallies[1:]
			}
			day := completeness.Interval{Since: since.In(v.zone), Until: cuts[i+1].In(v.zone)}
			row := countRow{
				Name:     rowName(b),
				Edge:     edge,
				Since:    day.Since,
				Until:    day.Until,
				Refilled: t.Refilled,
				State:    completeness.Worst(periods[edge], day),
				Reason:   sink.OrNull(reasonsWithin(periods[edge], day)),
				Lost:     lostWithin(losses, day, v.Since),
				taken:    b.Sink != "" && c.taken(&t, duplicates, periods[edge], day),
			}
			trimmed := !c.Trimmed.IsZero() && !since.After(c.Trimmed)
			mayLackMessages := !c.Compared || t.Extra() > 0 // without a table, any line may
			row.inDoubt = c.Holes > 0 && mayLackMessages && !trimmed
			whole := !trimmed && !row.taken && !b.Deleted
			switch {
			case edge == "" && whole && !row.inDoubt && c.provesOwn(&t, day):
				row.State, row.Lost = completeness.Complete, figure{known: true}
			case mayHaveOthers && sharesLoss(losses, day):
				row.Lost = unknownFigure
			}
			row.fill(c.Count, &t, whole)
			rows = append(rows, row)
		}
	}
	return rows
}

// fill sets the figures of a count. whole says that the stream has the line's messages.
func (r *countRow) fill(c *sink.Count, t *sink.RowTally, whole bool) {
	ofStream := func(f figure) figure {
		if whole {
			return f
		}
		return unknownFigure
	}
	r.Messages = ofStream(figureOf(t.Messages))
	certain := func(f figure) figure {
		if r.inDoubt {
			return unknownFigure
		}
		return ofStream(f)
	}
	r.Acknowledged = certain(r.Messages.plus(r.Lost))
	if !c.Compared {
		return
	}
	r.Rows, r.NoData = figureOf(t.Rows), figureOf(t.NoData)
	r.Duplicates, r.Missing = ofStream(figureOf(t.Duplicates)), ofStream(figureOf(t.Missing))
	r.Extra = certain(figureOf(t.Extra()))
	if c.Remembered {
		r.Deleted, r.Corrected = figureOf(t.Deleted), figureOf(t.Corrected)
		r.Erased, r.Doubled = figureOf(t.Erased), figureOf(t.Doubled)
	}
}

func periodsByEdge(b *completeness.Block) edgePeriods {
	periods := edgePeriods{}
	for i := range b.Shops {
		periods[b.Shops[i].Edge] = b.Shops[i].Periods
	}
	return periods
}

// countedEdges returns the sorted names of the edges that have periods, messages or rows.
func countedEdges(b *completeness.Block, c *sink.Count) (edges []string) {
	for i := range b.Shops {
		edges = append(edges, b.Shops[i].Edge)
	}
	for i := range c.Tallies {
		edges = append(edges, c.Tallies[i].Edge)
	}
	slices.Sort(edges)
	return slices.Compact(edges)
}

// taken reports whether a restore or a deletion of the stream has taken messages of an edge's day, and they are not back.
// Then rows lack their messages, or the stream's periods do not prove what the sink's have proven.
func (c *blockCount) taken(t *sink.RowTally, s duplicates, periods []completeness.Period, day completeness.Interval) bool {
	if !day.Since.Before(c.Rewound) {
		return false
	}
	if c.Compared && s.lacksMessages(t) {
		return true
	}
	day = day.Within(completeness.Interval{Until: c.Rewound})
	return slices.ContainsFunc(periods, func(p completeness.Period) bool {
		return arrived(p.State) && p.Overlaps(day) && !arrived(completeness.Worst(c.atHub[t.Edge], p.Within(day)))
	})
}

// unexplained counts the extra rows that nobody has entered, or moved to their time.
func unexplained(t *sink.RowTally) int64 { return t.Extra() - int64(t.ByHand+t.Moved) }

// duplicates has the sum of all edges' unexplained rows, by the start of their day. A row with another edge cancels out.
type duplicates map[int64]int64

func duplicatesOf(tallies []sink.RowTally) duplicates {
	s := duplicates{}
	for i := range tallies {
		s[tallies[i].Since.UnixNano()] += unexplained(&tallies[i])
	}
	return s
}

// lacksMessages reports whether a line has rows whose messages are on no line.
func (s duplicates) lacksMessages(t *sink.RowTally) bool {
	return unexplained(t) > 0 && s[t.Since.UnixNano()] > 0
}

// provesOwn reports whether the table has all that the hub and its own clients have stored on a day.
// These have no marks, and only a restore can take their messages.
func (c *blockCount) provesOwn(t *sink.RowTally, day completeness.Interval) bool {
	return c.Compared && t.Missing == 0 && !day.Since.Before(c.Rewound)
}

func arrived(s completeness.State) bool {
	return s == completeness.Complete || s == completeness.Assumed
}

// reasonsWithin joins the reasons of a day's sign-offs.
func reasonsWithin(periods []completeness.Period, day completeness.Interval) string {
	var reasons []string
	for _, p := range periods {
		if p.Overlaps(day) && p.Reason != "" && !slices.Contains(reasons, p.Reason) {
			reasons = append(reasons, p.Reason)
		}
	}
	return strings.Join(reasons, "; ")
}

// lossesOf returns the periods in which an edge's messages may have failed to arrive.
// A gap of rows hides or splits those of the stream, so these come from atHub.
func lossesOf(periods, atHub []completeness.Period) (losses []completeness.Period) {
	if len(periods) == 0 {
		return []completeness.Period{{State: completeness.Unknown}}
	}
	for _, p := range atHub {
		hides := func(o completeness.Period) bool { return o.Cause == completeness.SinkMissing && o.Overlaps(p.Interval) }
		if p.Cause != "" && mayLose(p) && slices.ContainsFunc(periods, hides) {
			losses = append(losses, p)
		}
	}
	hidden := slices.Clone(losses)
	for _, p := range periods {
		includes := func(o completeness.Period) bool { return o.Cause == p.Cause && o.Overlaps(p.Interval) }
		if mayLose(p) && !slices.ContainsFunc(hidden, includes) {
			losses = append(losses, p)
		}
	}
	return losses
}

// mayLose reports whether messages of a period may have failed to arrive.
func mayLose(p completeness.Period) bool {
	switch {
	case p.State == completeness.Waiting, p.State == completeness.Unknown:
		return true
	case arrived(p.State), isShut(p), p.Cause == "" && p.Reason == completeness.BeforeExport:
		return false
	}
	return p.Cause != completeness.SinkMissing && p.Cause != completeness.Clock
}

// sharesLoss reports whether a day has a gap of the sink. Its number is that of all edges together.
func sharesLoss(losses []completeness.Period, day completeness.Interval) bool {
	return slices.ContainsFunc(losses, func(p completeness.Period) bool { return p.Cause == completeness.SinkGap && p.Overlaps(day) })
}

// lostWithin adds up a day's losses. Each counts on its first day since start.
func lostWithin(losses []completeness.Period, day completeness.Interval, start time.Time) figure {
	lost := figure{known: true}
	for _, p := range losses {
		switch {
		case !p.Overlaps(day):
		case p.Missing == nil, p.State == completeness.Waiting:
			return unknownFigure
		case day.Contains(fleet.Later(p.Since, start)):
			lost = lost.plus(figureOf(*p.Missing))
		}
	}
	return lost
}
