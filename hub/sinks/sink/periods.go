package sink

import (
	"maps"
	"math"
	"slices"
	"time"

	"petiole/internal/fleet/completeness"
)

// Periods has the periods of each edge, in order. Goroutines share it, so a change makes a copy.
type Periods map[string][]completeness.Period

// PeriodRow is a period as destinations store it.
type PeriodRow struct {
	Edge     string              `json:"edge"`
	Since    string              `json:"since"` // RFC 3339, or "-infinity"
	Until    string              `json:"until"` // RFC 3339, or "infinity"
	State    completeness.State  `json:"state"`
	Cause    *completeness.Cause `json:"cause"`
	Missing  *int64              `json:"missing"`
	ClosedBy *string             `json:"closed_by"`
	ClosedAt *string             `json:"closed_at"`
	Reason   *string             `json:"reason"`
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
		p := completeness.Period{
			Since: parseTime(r.Since), Until: parseTime(r.Until),
			State: r.State,
			Cause: orZero(r.Cause),
			By:    orZero(r.ClosedBy), At: parseTime(orZero(r.ClosedAt)), Reason: orZero(r.Reason),
		}
		if r.Missing != nil {
			p.Missing = new(uint64(*r.Missing))
		}
		all[r.Edge] = append(all[r.Edge], p)
	}
	for _, list := range all {
		slices.SortFunc(list, func(a, b completeness.Period) int { return a.Since.Compare(b.Since) })
	}
	return all
}

// Touching returns the periods that overlap or touch an interval.
func (all Periods) Touching(v completeness.Interval) Periods {
	v.Since = completeness.Stamp(v.Since).Add(-time.Microsecond)
	if !v.Until.IsZero() {
		v.Until = completeness.Stamp(v.Until).Add(time.Microsecond)
	}
	part := make(Periods, len(all))
	for edge, list := range all {
		part[edge] = timeline(list).within(v)
	}
	return part
}

// Equal reports whether the same edges have the same periods.
func (all Periods) Equal(o Periods) bool { return maps.EqualFunc(all, o, samePeriods) }

func samePeriods(a, b []completeness.Period) bool {
	return len(a) == len(b) && commonPeriods(a, b) == len(a)
}

// commonPeriods returns how many of the first periods are the same.
func commonPeriods(a, b []completeness.Period) (n int) {
	shorter := min(len(a), len(b))
	if shorter > 0 && &a[0] == &b[0] {
		return shorter
	}
	for n < shorter && a[n].Equal(b[n]) {
		n++
	}
	return n
}

// Edit turns the rows of some periods into those of others.
type Edit struct {
	// Delete has a value of Until for each edge that loses rows. Those with that or a later one go.
	Delete map[string]string
	Insert []PeriodRow
}

// EditOf returns the edit that leaves each edge's first unchanged rows.
func (all Periods) EditOf(stored Periods) Edit {
	edit, tails := Edit{Delete: map[string]string{}}, maps.Clone(all)
	for edge, old := range stored {
		if samePeriods(old, all[edge]) {
			delete(tails, edge)
			continue
		}
		edit.Delete[edge] = "-infinity"
		if timeline(old).coversAllTime() { // otherwise its rows were edited, and may end at any time
			kept := min(commonPeriods(old, all[edge]), len(old)-1)
			edit.Delete[edge] = formatTime(old[kept].Until, "infinity")
			if kept > 0 {
				tails[edge] = all[edge][kept:]
			}
		}
	}
	edit.Insert = tails.Rows(tails.Edges())
	return edit
}

// Bounds returns the ends of an interval as a [PeriodRow] has them.
func Bounds(v completeness.Interval) (since, until string) {
	return formatTime(v.Since, "-infinity"), formatTime(v.Until, "infinity")
}

// storable returns p as every destination will return it.
func storable(p completeness.Period) completeness.Period {
	p.Since = completeness.Stamp(p.Since)
	p.Until = completeness.Stamp(p.Until)
	p.At = completeness.Stamp(p.At)
	p.Reopens = false
	p.By, p.Reason = text([]byte(p.By)), text([]byte(p.Reason))
	if orZero(p.Missing) > math.MaxInt64 {
		p.Missing = nil
	}
	return p
}

// timeLayout has a fixed width, so that times sort as text.
const timeLayout = "2006-01-02T15:04:05.000000Z"

func formatTime(t time.Time, zero string) string {
	if t.IsZero() {
		return zero
	}
	return t.UTC().Format(timeLayout)
}

func parseTime(s string) time.Time {
	t, _ := time.Parse(time.RFC3339, s) // an infinity gives the zero time
	return completeness.Stamp(t)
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
