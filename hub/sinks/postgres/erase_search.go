package postgres

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"petiole/hub/sinks/sink"
)

// This file searches a table for a customer, and adds what the search of its stream has found to an erasure.

// patient lifts the limit that a database may have for the sink's short statements.
const patient = "SET LOCAL statement_timeout = 0"

// countUnseen is [sink.Searcher.CountUnseen] for the reason $2. A row that the hub stored before the SQL may have been
// committed after it, which the ages of the transactions show.
var countUnseen = withChanged + `, last AS (
	SELECT changed_at, age(coalesce((SELECT xmin FROM {table} r WHERE r.time = c.time AND r.id = c.id LIMIT 1), c.xmin)) AS age
	FROM {changes} c WHERE name = $1 AND reason = $2 ORDER BY changed_at DESC LIMIT 1)
SELECT to_json(count(*)) FROM (
	SELECT time, id FROM {changes} WHERE name = $1 AND erased_at IS NULL
	UNION SELECT time, id FROM {table} r, last WHERE (stored > changed_at OR age(r.xmin) BETWEEN 0 AND last.age - 1)
		AND (time < changed_at OR ` + fingerprintOf("r") + ` IN (SELECT receipt FROM changed))
	EXCEPT SELECT time, id FROM {changes} WHERE name = $1 AND (reason = $2 OR erased_at IS NOT NULL)
	EXCEPT SELECT time, id FROM keys) u`

// adoptKeys gives a record with the reason $2 and the login $3 to the keys ($4, $5) that have another record: covered
// is NULL for the others. It names the fields that the reason has removed elsewhere, so [recordOriginals] also recognizes the
// copy from a till that has blanked them.
const adoptKeys = `
WITH added AS (
	INSERT INTO {changes} (name, time, id, edge, change, removed, changed_by, reason)
	SELECT DISTINCT $1, time, id, edge, 'corrected', ARRAY(SELECT DISTINCT unnest(removed) FROM {changes} WHERE name = $1 AND reason = $2), $3, $2
	FROM unnest($4::timestamptz[], $5::uuid[], $6::text[]) m(time, id, edge), LATERAL (
		SELECT bool_or(reason IS NOT DISTINCT FROM $2 OR erased_at IS NOT NULL) AS covered FROM {changes} c WHERE (name, c.time, c.id) = ($1, m.time, m.id)) c
	WHERE NOT covered
	RETURNING 1)
SELECT to_json(count(*)) FROM added`

// searcher is a [sink.Searcher]. Each call connects, and hangs up.
type searcher struct{ *Table }

// Searcher implements [sink.Eraser].
func (t *Table) Searcher() sink.Searcher {
	return searcher{&Table{options: t.options, schema: t.schema}}
}

func (s searcher) connected(ctx context.Context, do func() error) error {
	defer s.disconnect()
	err := s.connect(ctx)
	if err == nil {
		err = withoutData(do())
	}
	s.finish(&err)
	return err
}

func (s searcher) CountUnseen(ctx context.Context, reason string) (n uint64, _ error) {
	err := s.connected(ctx, func() error {
		r, err := s.readCommitted(ctx, s.expand(countUnseen), textParams(s.options.Table, reason), nil, patient, noJIT)
		if err == nil {
			_, err = decode(r, &n)
		}
		return err
	})
	return n, err
}

// readReasons is a query for the reasons of changes, in which people name customers too.
const readReasons = "SELECT DISTINCT reason FROM {changes} WHERE name = $1"

// readContent returns the query for all that may name a customer. The column raw is first, and an added column comes like a field of JSON.
func (s searcher) readContent(columns columnTypes) string {
	var list strings.Builder
	list.WriteString("raw, subject, headers::text, data::text")
	for name := range columns {
		if !slices.ContainsFunc(rowsShape.columns, func(c column) bool { return c.name == name }) {
			list.WriteString(", (SELECT to_json(c.*)::text FROM (SELECT r." + quoteName(name) + ") c)")
		}
	}
	return "SELECT " + list.String() + s.expand(" FROM {table} r")
}

// CountText streams the rows and the reasons past the text.
func (s searcher) CountText(ctx context.Context, text *sink.Text) (found sink.Found, _ error) {
	countRow := func(values [][]byte) {
		if text.In(values...) {
			found.Rows++
		} else if !sink.IsText(values[0]) {
			found.Unreadable++
		}
	}
	countReason := func(values [][]byte) {
		if text.In(values...) {
			found.Reasons++
		}
	}
	err := s.connected(ctx, func() error {
		tables, err := s.inspect(ctx)
		if err != nil {
			return err
		}
		if err := s.scan(ctx, s.readContent(tables[s.options.Table]), nil, countRow); err != nil {
			return err
		}
		return s.scan(ctx, s.expand(readReasons), textParams(s.options.Table), countReason)
	})
	return found, err
}

// scan passes each row of a long query to visit. The statements travel together, as a pooler needs it.
func (s searcher) scan(ctx context.Context, query string, params [][]byte, visit func([][]byte)) error {
	var batch pgconn.Batch
	batch.ExecParams("BEGIN READ ONLY", nil, nil, nil, nil)
	batch.ExecParams(patient, nil, nil, nil, nil)
	batch.ExecParams(query, params, nil, nil, []int16{binaryFormat}) // raw comes as it is, and text is the same in both formats
	batch.ExecParams("COMMIT", nil, nil, nil, nil)
	results := s.conn.ExecBatch(ctx, &batch)
	for results.NextResult() {
		for rows := results.ResultReader(); rows.NextRow(); {
			visit(rows.Values())
		}
	}
	return results.Close()
}

// Adopt implements [sink.Eraser].
func (t *Table) Adopt(ctx context.Context, reason, by string, keys []sink.Row) (n uint64, err error) {
	a := &t.arrays
	a.encode(keys, nil, textOID)
	params := append(textParams(t.options.Table, reason, by), a.time, a.id, a.edge)
	err = t.onRecords(ctx, &n, adoptKeys, params, []int16{binaryFormat}) // text is the same in both formats
	return n, err
}
