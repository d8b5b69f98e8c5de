package postgres

import (
	"context"
	"encoding/hex"
	"errors"
	"slices"
	"strconv"
	"time"

	"petiole/hub/sinks/sink"
)

// This file counts the records of changes, and writes those of a sign-off.

// withFates defines fates, which says what has become of each key from $1 up to $2 that has a record of the table $3.
//
// A key has a message, unless an edit has moved a row there. Its first record has that message's edge. It is deleted
// if its row has gone on purpose: with a reason, or to another key that has a row or has lost it with a reason.
const withFates = `
WITH arrivals AS (
	SELECT new_time AS time, new_id AS id, min(changed_at) AS arrived FROM {changes}
	WHERE name = $3 AND new_time >= $1 AND new_time < $2 GROUP BY 1, 2
), keys AS (
	SELECT time, id, (array_agg(edge ORDER BY changed_at))[1] AS edge, min(changed_at) AS changed,
		bool_and(change = 'copy') AS copy, bool_or(erased_at IS NOT NULL) AS erased
	FROM {changes} WHERE name = $3 AND time >= $1 AND time < $2 GROUP BY 1, 2
), fates AS MATERIALIZED (
	SELECT k.*, coalesce(changed < arrived, true) AS has_message, r.found IS NOT NULL AS has_row,
		r.found IS NULL AND EXISTS (
			WITH RECURSIVE trail AS (
				SELECT k.time, k.id
				UNION SELECT new_time, new_id FROM trail t JOIN {changes} c ON (name, c.time, c.id) = ($3, t.time, t.id) WHERE new_id IS NOT NULL)
			SELECT FROM trail t WHERE (SELECT true FROM {table} o WHERE o.time = t.time AND o.id = t.id LIMIT 1)
				OR (SELECT true FROM {changes} c WHERE (name, c.time, c.id) = ($3, t.time, t.id) AND change = 'deleted' AND new_id IS NULL LIMIT 1)
		) AS deleted
	FROM keys k LEFT JOIN arrivals USING (time, id) LEFT JOIN LATERAL (
		SELECT true AS found FROM {table} WHERE time = k.time AND id = k.id AND time >= $1 AND time < $2 LIMIT 1) r ON true)`

// tallyFates counts each edge's [withFates]. The stream has lost the erased messages, so it counts these too.
const tallyFates = withFates + `
SELECT coalesce(json_agg(t), '[]') FROM (
	SELECT edge,
		count(*) FILTER (WHERE erased AND has_message) AS messages,
		count(*) FILTER (WHERE erased AND has_message AND copy) AS duplicates,
		count(*) FILTER (WHERE erased AND has_message AND NOT copy) AS erased,
		count(*) FILTER (WHERE deleted AND has_message) AS deleted,
		count(*) FILTER (WHERE NOT deleted AND NOT copy AND (has_message OR has_row)) AS corrected
	FROM fates GROUP BY edge) t`

// findLostErased returns the erased ones of [withFates] whose rows have gone without a record.
const findLostErased = withFates + `
SELECT coalesce(json_agg(json_build_object('time', (extract(epoch FROM time) * 1e6)::bigint, 'id', encode(uuid_send(id), 'hex'), 'edge', edge)), '[]')
FROM fates WHERE erased AND has_message AND NOT (copy OR has_row OR deleted)`

// tallyDoubled counts each edge's rows from $1 up to $2 that have the fingerprint of an earlier, changed row of the
// table $3, but other content. $4 ignores the edge. A row that an edit has moved is no second one.
var tallyDoubled = `
SELECT coalesce(json_agg(t), '[]') FROM (
	SELECT edge, count(*) AS doubled FROM {table} r
	WHERE time >= $1 AND time < $2 AND EXISTS (SELECT FROM {changes} WHERE name = $3 AND receipt IS NOT NULL)
		AND (SELECT bool_and(c.content <> ` + contentOf("r", "c.removed") + `) FROM {changes} c
			WHERE c.receipt = ` + fingerprintOf("r") + ` AND (name = $3 AND c.time < r.time AND ($4 OR c.edge IS NOT DISTINCT FROM r.edge)) IS TRUE)
		AND (time, id) NOT IN (SELECT new_time, new_id FROM {changes} WHERE name = $3 AND new_time >= $1 AND new_time < $2)
	GROUP BY edge) t`

// tallyMoved counts each edge's rows that an edit of the table $3 has moved to a time from $1 up to $2.
const tallyMoved = `
SELECT coalesce(json_agg(t), '[]') FROM (
	SELECT r.edge, count(*) AS moved
	FROM (SELECT DISTINCT new_time, new_id FROM {changes} WHERE name = $3 AND new_time >= $1 AND new_time < $2) a,
		LATERAL (SELECT edge FROM {table} WHERE time = new_time AND id = new_id AND time >= $1 AND time < $2 LIMIT 1) r
	GROUP BY r.edge) t`

// recordDeleted records that the login $11 has signed for the rows of the table $10, with the reason $12.
// They are as in [insertRows].
var recordDeleted = `
INSERT INTO {changes} (name, time, id, edge, change, receipt, content, changed_by, reason)
SELECT DISTINCT ON (time, id) $10, time, id, edge, 'deleted', ` + fingerprintOf("m") + `, ` + contentOf("m", "'{}'::text[]") + `, $11, $12
FROM unnest($1::timestamptz[], $2::uuid[], $3::text[], $4::text[], $5::jsonb[], $6::bytea[], $7::jsonb[], $8::bigint[], $9::timestamptz[])
	m(time, id, edge, subject, data, raw, headers, seq, stored)`

// noJIT spares a statement with many subqueries a compilation that takes longer than its run.
const noJIT = "SET LOCAL jit = off"

// tallyChanges adds the figures of the records to a slice that begins at since.
func (t *Table) tallyChanges(ctx context.Context, since time.Time, slice *sink.Slice) error {
	params := textParams(boundOf(since), boundOf(slice.Until), t.options.Table)
	acrossEdges := textParams(strconv.FormatBool(t.options.AcrossEdges))
	var fates, doubled, moved []sink.RowTally
	if err := t.readRecords(ctx, &fates, tallyFates, params); err != nil {
		return err
	}
	if err := t.readRecords(ctx, &doubled, tallyDoubled, slices.Concat(params, acrossEdges)); err != nil {
		return err
	}
	if err := t.readRecords(ctx, &moved, tallyMoved, params); err != nil {
		return err
	}
	slice.Edges, slice.Remembered = slices.Concat(slice.Edges, fates, doubled, moved), true
	if !slices.ContainsFunc(fates, func(t sink.RowTally) bool { return t.Erased > 0 }) {
		return nil
	}
	var lost []struct {
		Time     int64
		ID, Edge string
	}
	if err := t.readRecords(ctx, &lost, findLostErased, params); err != nil {
		return err
	}
	for _, key := range lost {
		id, err := hex.DecodeString(key.ID)
		if err != nil || len(id) != 16 {
			return errors.New("the server's list of erased rows is unreadable; see the database's log")
		}
		at := time.UnixMicro(key.Time).UTC()
		slice.Vanished = append(slice.Vanished, sink.Row{Time: at, ID: [16]byte(id), Edge: key.Edge})
	}
	return nil
}

func (t *Table) readRecords(ctx context.Context, result any, sql string, params [][]byte) error {
	r, err := t.readCommitted(ctx, t.expand(sql), params, nil, noJIT)
	if err == nil {
		_, err = decode(r, result)
	}
	return err
}

// RecordDeleted implements [sink.Recorder]. It does not try again on a new connection, or it could record twice.
func (t *Table) RecordDeleted(ctx context.Context, rows []sink.Row, by, reason string) (err error) {
	defer t.finish(&err)
	if t.conn == nil {
		return sink.ErrConflict
	}
	params := t.arrays.encode(rows, nil, jsonbOID)
	params = append(params, textParams(t.options.Table, by, reason)...)
	_, err = t.readCommitted(ctx, t.expand(recordDeleted), params, []int16{binaryFormat}) // text is the same in both formats
	return withoutData(err)
}
