package postgres

import (
	"context"
	"strconv"
	"strings"
	"time"

	"petiole/hub/sinks/sink"
	"petiole/internal/fleet/completeness"
)

// sliceRows is about the most rows that one tally reads. New rows wait meanwhile.
const sliceRows = 50_000

// findSliceEnd returns the time, in Unix microseconds, of the row that follows $3 others from $1 on, if it precedes $2.
const findSliceEnd = `
SELECT to_json((extract(epoch FROM time) * 1e6)::bigint)
FROM (SELECT time FROM {table} WHERE time >= $1 AND time < $2 ORDER BY time OFFSET $3 LIMIT 1) r`

// findRecordsEnd is like findSliceEnd for the records of the table $4.
var findRecordsEnd = strings.Replace(findSliceEnd, "{table} WHERE", "{changes} WHERE name = $4 AND", 1)

// tallyRows counts each edge's rows from $1 up to $2.
const tallyRows = `
SELECT coalesce(json_agg(t), '[]') FROM (
	SELECT edge, count(*) AS rows, count(*) FILTER (WHERE data IS NULL) AS no_data, count(*) FILTER (WHERE coalesce(seq, 0) <= 0) AS by_hand
	FROM {table} WHERE time >= $1 AND time < $2 GROUP BY edge) t`

// Tally implements [sink.Table].
func (t *Table) Tally(ctx context.Context, within completeness.Interval) (slice sink.Slice, err error) {
	defer t.finish(&err)
	if t.conn == nil {
		return slice, sink.ErrConflict
	}
	err = t.reconnecting(ctx, func() (err error) {
		slice, err = t.tally(ctx, within, sliceRows)
		return err
	})
	return slice, err
}

func (t *Table) tally(ctx context.Context, within completeness.Interval, maxRows int) (sink.Slice, error) {
	slice := sink.Slice{Until: within.Until}
	since := boundOf(within.Since)
	shorten := func(sql string, more ...string) error {
		var last int64
		args := append([]string{since, boundOf(slice.Until), strconv.Itoa(maxRows)}, more...)
		cut, err := t.query(ctx, &last, t.expand(sql), args...)
		if cut { // rows with one time stay together, so each slice advances
			slice.Until = time.UnixMicro(last + 1)
		}
		return err
	}
	err := shorten(findSliceEnd)
	if err == nil && t.hasRecords {
		err = shorten(findRecordsEnd, t.options.Table)
	}
	if err == nil {
		_, err = t.query(ctx, &slice.Edges, t.expand(tallyRows), since, boundOf(slice.Until))
	}
	if err == nil && t.hasRecords {
		err = t.tallyChanges(ctx, within.Since, &slice)
	}
	return slice, err
}

// boundOf returns the first time from t on that a row can have. The server would round t to the nearest.
func boundOf(t time.Time) string {
	return completeness.Stamp(t.Add(time.Microsecond - 1)).Format(time.RFC3339Nano)
}
