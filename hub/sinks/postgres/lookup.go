package postgres

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"petiole/hub/sinks/sink"
)

// findUnusual looks up the keys ($1, $2), and returns those whose row is missing, has no data, or has another
// sequence than $3. The bounds $4 and $5 of the times spare the server the other partitions.
const findUnusual = `
SELECT coalesce(json_agg(json_build_object('index', m.n - 1, 'row', r.found, 'seq', r.seq, 'nodata', r.no_data)), '[]')
FROM unnest($1::timestamptz[], $2::uuid[], $3::bigint[]) WITH ORDINALITY m(time, id, seq, n) LEFT JOIN LATERAL (
	SELECT true AS found, seq, data IS NULL AS no_data FROM {table}
	WHERE time = m.time AND id = m.id AND time BETWEEN $4 AND $5 LIMIT 1) r ON true
WHERE r.found IS NULL OR r.no_data OR r.seq <> m.seq`

var _ sink.Table = (*Table)(nil)

// LookUp implements [sink.Table].
func (t *Table) LookUp(ctx context.Context, rows []sink.Row) (found []sink.Presence, err error) {
	defer t.finish(&err)
	if t.conn == nil {
		return nil, sink.ErrConflict
	}
	err = t.reconnecting(ctx, func() (err error) {
		if found, err = t.presences(ctx, rows); err != nil {
			return err
		}
		return t.markRenamed(ctx, rows, found)
	})
	return found, err
}

// presences is [Table.LookUp] without the aliases.
func (t *Table) presences(ctx context.Context, rows []sink.Row) ([]sink.Presence, error) {
	found, err := t.findKeys(ctx, rows)
	if err != nil {
		return nil, err
	}
	if err := t.markDuplicates(ctx, rows, found); err != nil {
		return nil, err
	}
	return found, t.markRecorded(ctx, rows, found)
}

func (t *Table) findKeys(ctx context.Context, rows []sink.Row) ([]sink.Presence, error) {
	byTime := func(a, b sink.Row) int { return a.Time.Compare(b.Time) }
	params := t.arrays.encodeKeys(rows)
	for _, bound := range []sink.Row{slices.MinFunc(rows, byTime), slices.MaxFunc(rows, byTime)} {
		params = append(params, binary.BigEndian.AppendUint64(nil, timestamp(bound.Time)))
	}
	result, err := t.readCommitted(ctx, t.expand(findUnusual), params, []int16{binaryFormat}, byIndex...)
	if err != nil {
		return nil, err
	}
	var unusual []struct {
		Index uint
		sink.Presence
	}
	if _, err := decode(result, &unusual); err != nil {
		return nil, err
	}
	found := make([]sink.Presence, len(rows))
	for i := range rows {
		found[i] = sink.Presence{Row: true, Seq: rows[i].Seq}
	}
	for _, u := range unusual {
		if u.Index >= uint(len(rows)) {
			return nil, errors.New("the server's list of missing rows is unreadable; see the database's log")
		}
		found[u.Index] = u.Presence
	}
	return found, nil
}

// markDuplicates finds the messages without a row of their own that equal a row of the table. It does not compare
// them with each other, so the result does not depend on batches.
func (t *Table) markDuplicates(ctx context.Context, rows []sink.Row, found []sink.Presence) error {
	var rowless []*sink.Row
	for i := range rows {
		if !found[i].Row && t.deduplicates(&rows[i]) {
			rowless = append(rowless, &rows[i])
		}
	}
	suspects, err := t.search(ctx, findSuspects, rowless)
	if err != nil {
		return err
	}
	duplicates, err := t.duplicatesAmong(ctx, suspects, withRows)
	for i := range rows {
		if len(duplicates) > 0 && duplicates[0] == &rows[i] {
			found[i].Duplicate, duplicates = true, duplicates[1:]
		}
	}
	return err
}
