package sink

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"math"
	"slices"
	"time"

	"petiole/internal/fleet/book"
)

// Periods has the periods of each edge, in order. Goroutines share it, so a change makes a copy.
type Periods map[string][]book.Period

// PeriodRow is a period as destinations store it.
type PeriodRow struct {
	Edge     string      `json:"edge"`
	Since    string      `json:"since"` // RFC 3339, or "-infinity"
	Until    string      `json:"until"` // RFC 3339, or "infinity"
	State    book.State  `json:"state"`
	Cause    *book.Cause `json:"cause"`
	Missing  *int64      `json:"missing"`
	ClosedBy *string     `json:"closed_by"`
	ClosedAt *string     `json:"closed_at"`
	Reason   *string     `json:"reason"`
}

// Edges returns the sorted names of the edges.
func (all Periods) Edges() []string { return slices.Sorted(maps.Keys(all)) }

// Rows returns the rows of some edges. It is never nil.
func (all Periods) Rows(edges []string) []PeriodRow {
	rows := []PeriodRow{}
	for _, edge := range edges {
		for _, p := range all[edge] {
			r := PeriodRow{
				Edge:     edge,
				Since:    formatTime(p.Since, "-infinity"),
				Until:    formatTime(p.Until, "infinity"),
				State:    p.State,
				Cause:    OrNull(p.Cause),
				ClosedBy: OrNull(p.By),
				ClosedAt: OrNull(formatTime(p.At, "")),
				Reason:   OrNull(p.Reason),
			}
			if p.Missing != nil {
				r.Missing = new(int64(*p.Missing))
			}
			rows = append(rows, r)
		}
	}
	return rows
}

// PeriodsOf is the inverse of [Periods.Rows]. It checks nothing, because the position's digest shows any edit.
func PeriodsOf(rows []PeriodRow) Periods {
	all := Periods{}
	for _, r := range rows {
		p := book.Period{
			Interval:  book.Interval{Since: parseTime(r.Since), Until: parseTime(r.Until)},
			State:     r.State,
			Cause:     orZero(r.Cause),
			Signature: book.Signature{By: orZero(r.ClosedBy), At: parseTime(orZero(r.ClosedAt)), Reason: orZero(r.Reason)},
		}
		if r.Missing != nil {
			p.Missing = new(uint64(*r.Missing))
		}
		all[r.Edge] = append(all[r.Edge], p)
	}
	for _, list := range all {
		slices.SortFunc(list, func(a, b book.Period) int { return a.Since.Compare(b.Since) })
	}
	return all
}

func (all Periods) digest() string {
	h := sha256.New()
	_ = json.NewEncoder(h).Encode(all.Rows(all.Edges())) // cannot fail for strings and numbers
	return hex.EncodeToString(h.Sum(nil)[:12])
}

// changedSince returns the edges that are new, are gone or have other periods.
func (all Periods) changedSince(old Periods) (edges []string) {
	for edge, list := range all {
		if !slices.EqualFunc(list, old[edge], samePeriod) {
			edges = append(edges, edge)
		}
	}
	for edge := range old {
		if all[edge] == nil {
			edges = append(edges, edge)
		}
	}
	slices.Sort(edges)
	return edges
}

func samePeriod(a, b book.Period) bool {
	if a.Missing != nil && b.Missing != nil && *a.Missing == *b.Missing {
		a.Missing = b.Missing
	}
	return a == b
}

// storable returns p as every destination will return it.
func storable(p book.Period) book.Period {
	p.Since = book.Stamp(p.Since)
	p.Until = book.Stamp(p.Until)
	p.At = book.Stamp(p.At)
	p.Reopens = false
	p.By, p.Reason = text([]byte(p.By)), text([]byte(p.Reason))
	if orZero(p.Missing) > math.MaxInt64 {
		p.Missing = nil
	}
	return p
}

// formatTime has a fixed width, so that times sort as text.
func formatTime(t time.Time, zero string) string {
	if t.IsZero() {
		return zero
	}
	return t.UTC().Format("2006-01-02T15:04:05.000000Z")
}

func parseTime(s string) time.Time {
	t, _ := time.Parse(time.RFC3339, s) // an infinity gives the zero time
	return book.Stamp(t)
}

// OrNull returns nil for an empty text.
func OrNull[T ~string](s T) *T {
	if s == "" {
		return nil
	}
	return &s
}

func orZero[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}
