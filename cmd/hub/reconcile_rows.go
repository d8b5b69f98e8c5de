package main

import (
	"cmp"
	"encoding/csv"
	"io"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/cmd/internal/cli"
	"petiole/hub/sinks/sink"
	"petiole/internal/fleet/completeness"
	"petiole/internal/nats/access/accounts"
)

// periodRow has the columns of the table petiole_periods. nil is NULL, or an open end.
type periodRow struct {
	Name     string              `json:"name"` // of the table, or else of the sink, or else of the stream
	Edge     string              `json:"edge"`
	Since    *time.Time          `json:"since"`
	Until    *time.Time          `json:"until"`
	State    completeness.State  `json:"state"`
	Cause    *completeness.Cause `json:"cause"`
	Missing  *uint64             `json:"missing"`
	ClosedBy *string             `json:"closed_by"`
	ClosedAt *time.Time          `json:"closed_at"`
	Reason   *string             `json:"reason"`
	Sink     string              `json:"sink,omitempty"` // only if the names are ambiguous
}

func rowName(b *completeness.Block) string {
	return cmp.Or(b.Table, b.Sink, accounts.Label(b.Account, b.Stream))
}

// ambiguous reports whether the rows of two blocks have the same name.
func (v *periodView) ambiguous() bool {
	blocks, names := v.shown(), map[string]bool{}
	for i := range blocks {
		names[rowName(&blocks[i])] = true
	}
	return len(names) < len(blocks)
}

// periods yields an edge's periods, whole or by the days of the range.
func (v *periodView) periods(s *completeness.Shop) iter.Seq[completeness.Period] {
	return func(yield func(completeness.Period) bool) {
		for _, p := range s.Periods {
			if v.byDay {
				p.Interval = p.Within(v.Interval)
			}
			for v.byDay {
				day := p
				day.Until = midnight(p.Since.In(v.zone), 1)
				if !day.Until.Before(p.Until) {
					break
				}
				if !yield(day) {
					return
				}
				p.Since = day.Until
			}
			if !yield(p) {
				return
			}
		}
	}
}

func (v *periodView) rows(yield func(periodRow) bool) {
	local := func(t time.Time) *time.Time {
		if t.IsZero() {
			return nil
		}
		return new(t.In(v.zone))
	}
	ambiguous := v.ambiguous()
	for _, b := range v.shown() {
		for i := range b.Shops {
			for p := range v.periods(&b.Shops[i]) {
				row := periodRow{
					Name: rowName(&b), Edge: b.Shops[i].Edge, Since: local(p.Since), Until: local(p.Until),
					State: p.State, Cause: sink.OrNull(p.Cause), Missing: p.Missing,
					ClosedBy: sink.OrNull(p.By), ClosedAt: local(p.At), Reason: sink.OrNull(p.Reason),
				}
				if ambiguous {
					row.Sink = b.Sink
				}
				if !yield(row) {
					return
				}
			}
		}
	}
}

func (v *periodView) writeJSON(out io.Writer) error {
	var problems strings.Builder
	v.writeProblems(&problems)
	doc := struct {
		From     time.Time   `json:"from"`
		To       time.Time   `json:"to"`
		Periods  []periodRow `json:"periods"`
		Problems []string    `json:"problems,omitempty"`
		Notes    []note      `json:"notes,omitempty"`
		Counts   []countRow  `json:"counts,omitempty"`
	}{v.Since.In(v.zone), v.Until.In(v.zone), []periodRow{}, strings.FieldsFunc(problems.String(), func(r rune) bool { return r == '\n' }), nil, slices.Collect(v.countRows)}
	for row := range v.rows {
		doc.Periods = append(doc.Periods, row)
	}
	for _, b := range v.shown() {
		doc.Notes = append(doc.Notes, v.notes(&b)...)
	}
	return cli.WriteJSON(out, doc)
}

func (v *periodView) writeCSV(out io.Writer) error {
	w := csv.NewWriter(out)
	stamp := func(t *time.Time) string {
		if t == nil {
			return ""
		}
		return t.Format(time.RFC3339Nano)
	}
	header := []string{"name", "edge", "since", "until", "state", "cause", "missing", "closed_by", "closed_at", "reason"}
	if v.ambiguous() {
		header = append(header, "sink")
	}
	_ = w.Write(header) // w keeps the error
	for r := range v.rows {
		var missing string
		if r.Missing != nil {
			missing = strconv.FormatUint(*r.Missing, 10)
		}
		cells := []string{
			cell(&r.Name), cell(&r.Edge), stamp(r.Since), stamp(r.Until), string(r.State), cell(r.Cause), missing,
			cell(r.ClosedBy), stamp(r.ClosedAt), cell(r.Reason), cell(&r.Sink),
		}
		_ = w.Write(cells[:len(header)])
	}
	w.Flush()
	return w.Error()
}

// cell returns text that a spreadsheet does not take for a formula, also if it splits fields at semicolons.
func cell[T ~string](text *T) string {
	if text == nil {
		return ""
	}
	parts := strings.Split(string(*text), ";")
	for i, part := range parts {
		if strings.IndexAny(strings.TrimLeft(part, ` "`), "=+-@") == 0 {
			parts[i] = "'" + part
		}
	}
	return strings.Join(parts, ";")
}
