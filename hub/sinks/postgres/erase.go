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

// This file marks the records of erased rows, and reads the marks. $1 is always the name of the sink's table.

// withChanged defines changed, which has each record of the rows that were changed with the reason $2. It follows
// a row through its changes of key, in both directions.
const withChanged = `
WITH RECURSIVE moves AS MATERIALIZED (
	SELECT v.* FROM {changes} c, LATERAL (VALUES (c.time, c.id, c.new_time, c.new_id), (c.new_time, c.new_id, c.time, c.id)) v(time, id, other_time, other_id)
	WHERE c.name = $1 AND c.new_id IS NOT NULL
), keys AS (
	SELECT time, id FROM {changes} WHERE name = $1 AND reason = $2
	UNION SELECT other_time, other_id FROM keys JOIN moves USING (time, id)
), changed AS (SELECT c.* FROM {changes} c JOIN keys USING (time, id) WHERE c.name = $1)`

const markChanged = withChanged + `
UPDATE {changes} c SET erased_at = now(), erased_by = $3 FROM keys k
WHERE (c.name, c.time, c.id) = ($1, k.time, k.id) AND c.erased_at IS NULL`

// marksVersion counts keys and leaves out the copies, because the sink adds records by itself.
const marksVersion = `(
	SELECT count(DISTINCT (time, id)) || ' ' || extract(epoch FROM max(erased_at)) FROM {changes} WHERE name = $1 AND erased_at IS NOT NULL AND change <> 'copy')`

// describeScope returns a [sink.Scope]. A row's first record has the edge and the time of its message, because
// a change may have altered both. $3 says that duplicates may come from any edge.
var describeScope = withChanged + `, messages AS (
	SELECT id, edge, time, changed_at FROM (SELECT *, rank() OVER (PARTITION BY id ORDER BY changed_at) FROM changed) c WHERE rank = 1
	UNION
	SELECT copy.id, copy.edge, copy.time, copy.changed_at FROM changed c JOIN {changes} copy USING (name, receipt)
	WHERE copy.erased_at IS NOT NULL AND copy.id <> c.id AND ($3 OR copy.edge IS NOT DISTINCT FROM c.edge)
)
SELECT json_build_object(
	'rows', count(DISTINCT id),
	'unmarked', count(DISTINCT id) FILTER (WHERE erased_at IS NULL),
	'messages', (SELECT count(DISTINCT id) FROM messages),
	'edges', (SELECT json_agg(e ORDER BY edge COLLATE "C") FROM (
		SELECT split_part(coalesce(edge, ''), ' / ', 1) AS edge, max(time) AS latest,
			max(coalesce((SELECT stored FROM {table} r WHERE r.time = m.time AND r.id = m.id LIMIT 1), changed_at)) AS stored
		FROM messages m GROUP BY 1) e),
	'changed', max(changed_at),
	'version', ` + marksVersion + `)
FROM {changes} WHERE name = $1 AND reason = $2`

const readMarks = `
WITH marked AS (SELECT * FROM {changes} WHERE name = $1 AND erased_at IS NOT NULL)
SELECT json_build_object(
	'version', ` + marksVersion + `,
	'rows', (SELECT json_object_agg(reason, n) FROM (SELECT reason, count(DISTINCT id) AS n FROM marked WHERE reason IS NOT NULL GROUP BY 1) r),
	'records', (SELECT json_agg(r) FROM (
		SELECT DISTINCT (extract(epoch FROM time) * 1000000)::bigint AS time, replace(id::text, '-', '') AS id, encode(receipt, 'hex') AS receipt
		FROM marked WHERE isfinite(time)) r))`

// markCopies gives a marked record to each of the messages in the arrays $2 to $6. One that once had a row has records already.
var markCopies = `
WITH copies AS (
	SELECT DISTINCT time, id, edge, ` + fingerprintOf("m") + ` AS receipt
	FROM unnest($2::timestamptz[], $3::uuid[], $4::text[], $5::text[], $6::jsonb[]) m(time, id, edge, subject, headers)
), marked AS (
	UPDATE {changes} c SET erased_at = now(), erased_by = session_user FROM copies m
	WHERE (c.name, c.time, c.id) = ($1, m.time, m.id) AND c.erased_at IS NULL)
INSERT INTO {changes} (name, time, id, edge, change, receipt, changed_by, erased_at, erased_by)
SELECT $1, time, id, edge, 'copy', receipt, session_user, now(), session_user FROM copies m
WHERE NOT EXISTS (SELECT FROM {changes} c WHERE (c.name, c.time, c.id) = ($1, m.time, m.id))`

// withMessages defines messages from the arrays $2 to $8, which are as in [insertRows].
var withMessages = `
WITH messages AS (
	SELECT m.*, ` + fingerprintOf("m") + ` AS receipt
	FROM unnest($2::timestamptz[], $3::uuid[], $4::text[], $5::text[], $6::jsonb[], $7::bytea[], $8::jsonb[]) m(time, id, edge, subject, data, raw, headers))`

// recordOriginals gives the marked rows of [withMessages] a record of the message itself, unless they have one. The
// trigger knows only the row, which may have changed before without a record. The new record stands for that change,
// so it precedes the others. It leaves out the fields that the row has lost, unless no other would remain.
var recordOriginals = withMessages + `
INSERT INTO {changes} (name, time, id, edge, change, receipt, removed, content, changed_at, changed_by, erased_at, erased_by)
SELECT DISTINCT $1, m.time, m.id, m.edge, 'corrected', m.receipt, lost.fields, digest, c.changed_at - interval '1 microsecond', session_user, c.erased_at, c.erased_by
FROM messages m, LATERAL (
	SELECT * FROM {changes} WHERE (name, time, id) = ($1, m.time, m.id) AND change <> 'copy' AND erased_at IS NOT NULL ORDER BY changed_at LIMIT 1
) c, LATERAL (
	SELECT CASE WHEN bool_and(gone) THEN '{}' ELSE coalesce(array_agg(k) FILTER (WHERE gone), '{}') END AS fields
	FROM jsonb_object_keys(CASE jsonb_typeof(m.data) WHEN 'object' THEN m.data END) k, LATERAL (
		SELECT EXISTS (SELECT FROM {table} r WHERE r.time = m.time AND r.id = m.id AND NOT r.data ? k)
			OR EXISTS (SELECT FROM {changes} WHERE (name, time, id) = ($1, m.time, m.id) AND k = ANY(removed)) AS gone) g
) lost, ` + contentOf("m", "lost.fields") + ` digest
WHERE m.receipt IS NOT NULL AND NOT EXISTS (
	SELECT FROM {changes} o WHERE (o.name, o.time, o.id, o.receipt, o.content) = ($1, m.time, m.id, m.receipt, digest)
		AND o.removed @> lost.fields AND o.edge IS NOT DISTINCT FROM m.edge)`

var _ sink.Eraser = (*Table)(nil)

// Mark implements [sink.Eraser].
func (t *Table) Mark(ctx context.Context, reason, by string) error {
	return t.onRecords(ctx, nil, markChanged, textParams(t.options.Table, reason, by), nil)
}

// Scope implements [sink.Eraser].
func (t *Table) Scope(ctx context.Context, reason string) (s sink.Scope, err error) {
	params := textParams(t.options.Table, reason, strconv.FormatBool(t.options.AcrossEdges))
	err = t.onRecords(ctx, &s, describeScope, params, nil)
	return s, err
}

// Marks implements [sink.Eraser].
func (t *Table) Marks(ctx context.Context) (*sink.ErasedRows, error) {
	var found struct {
		sink.ErasedRows
		Records []struct {
			Time        int64
			ID          string
			Fingerprint string `json:"receipt"`
		}
	}
	if err := t.onRecords(ctx, &found, readMarks, textParams(t.options.Table), nil); err != nil {
		return nil, err
	}
	for _, r := range found.Records {
		id, err1 := hex.DecodeString(r.ID)
		fingerprint, err2 := hex.DecodeString(r.Fingerprint)
		if errors.Join(err1, err2) != nil || len(id) != 16 {
			return nil, errors.New("the server's list of erased rows is unreadable; see the database's log")
		}
		found.Add(time.UnixMicro(r.Time), [16]byte(id), fingerprint)
	}
	return new(found.ErasedRows), nil
}

// Amend implements [sink.Eraser].
func (t *Table) Amend(ctx context.Context, rows []sink.Row) error {
	const upToHeaders = 7
	params := slices.Concat(textParams(t.options.Table), t.arrays.encode(rows, nil, jsonbOID)[:upToHeaders])
	return t.onRecords(ctx, nil, recordOriginals, params, []int16{binaryFormat}) // text is the same in both formats
}

// MarkCopies implements [sink.Eraser].
func (t *Table) MarkCopies(ctx context.Context, rows []sink.Row) error {
	a := &t.arrays
	a.encode(rows, nil, textOID)
	params := [][]byte{[]byte(t.options.Table), a.time, a.id, a.edge, a.subject, a.headers}
	return t.onRecords(ctx, nil, markCopies, params, []int16{binaryFormat}) // text is the same in both formats
}

// onRecords runs a statement about the records, and decodes its JSON into result. It keeps the connection if
// the server only refuses the statement.
func (t *Table) onRecords(ctx context.Context, result any, sql string, params [][]byte, formats []int16) error {
	switch {
	case !t.options.Remember:
		return errForgets
	case t.conn == nil:
		return sink.ErrConflict
	case !t.hasRecords:
		return noRecords("it cannot read %s; see `hub status`", t.qualify(changesTable))
	}
	err := t.reconnecting(ctx, func() error {
		r, err := t.readCommitted(ctx, t.expand(sql), params, formats, impatient, noJIT)
		if err == nil {
			_, err = decode(r, result)
		}
		return withoutData(err)
	})
	switch {
	case !hasState(err, "") || t.conn == nil || t.conn.IsClosed():
		t.finish(&err)
		return err
	case hasState(err, missingRight):
		return noRecords("%s; run %s", inPlainWords(err), t.grantChanges())
	}
	return noRecords("%s; if this lasts, see the database's log, and look for locks on %s", inPlainWords(err), t.qualify(changesTable))
}
