package postgres

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"petiole/hub/sinks/sink"
)

// readHorizon returns the latest time of a row or a record of the table $1.
const readHorizon = `SELECT greatest((SELECT max(time) FROM {table}), (SELECT max(time) FROM {changes} WHERE name = $1), '-infinity')`

// maxHorizons bounds the edges of a [horizon].
const maxHorizons = 100_000

// horizon knows which messages are too young to have ever had a row. No record has their keys, so most commits
// need not ask. It holds as long as the position's token, which keeps other writers out.
type horizon struct {
	all   int64            // the latest time in the table when it was read, as in [timestamp]
	edges map[string]int64 // the latest times that were written since; nil before the table is read
}

// mayHaveHadRow reports whether r lies within the horizon.
func (h *horizon) mayHaveHadRow(r *sink.Row) bool {
	at := int64(timestamp(r.Time))
	latest, known := h.edges[r.Edge]
	return h.edges == nil || at <= h.all || known && at <= latest
}

// advance moves the horizon over the rows of a commit.
func (h *horizon) advance(rows []sink.Row) {
	if h.edges == nil {
		return
	}
	for i := range rows {
		if r := &rows[i]; !h.mayHaveHadRow(r) {
			h.edges[r.Edge] = int64(timestamp(r.Time))
		}
	}
	if len(h.edges) > maxHorizons {
		*h = horizon{} // the next commit reads it again
	}
}

// loadHorizon reads the horizon, unless the table has one.
func (t *Table) loadHorizon(ctx context.Context) error {
	if t.horizon.edges != nil {
		return nil
	}
	sql, params := t.expand(readHorizon), textParams(t.options.Table)
	result := t.conn.ExecParams(ctx, sql, params, nil, nil, []int16{binaryFormat}).Read()
	answer := slices.Concat(slices.Concat(result.Rows...)...)
	latest := int64(math.MaxInt64)
	switch {
	case hasState(result.Err, outOfMemory): // too many partitions to lock, so each commit asks
	case result.Err != nil:
		return result.Err
	case len(answer) != 8:
		return errors.New("the server's latest time is unreadable; see the database's log")
	default:
		latest = int64(binary.BigEndian.Uint64(answer))
	}
	t.horizon = horizon{all: latest, edges: map[string]int64{}}
	return nil
}
