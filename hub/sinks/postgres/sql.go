package postgres

import "strings"

// The tables that all sinks of a schema share.
const (
	positionsTable = "petiole_sinks"
	eventsTable    = "petiole_sink_events"
	periodsTable   = "petiole_periods"
	changesTable   = "petiole_changes"
)

// describeTables finds the schema: $1, or that of the table $2, or the one in which a new table would
// be. It returns the column types of the tables $2 to $4 there, and another schema that has both $2 and $3.
// The catalog shows that one also to a user who may not use it.
const describeTables = `
SELECT json_build_object('schema', n.nspname, 'other', (
	SELECT min(s.nspname::text) FROM pg_namespace s JOIN pg_class a ON a.relnamespace = s.oid JOIN pg_class b ON b.relnamespace = s.oid
	WHERE s.oid <> n.oid AND a.relname = $2::name AND b.relname = $3::name), 'tables', (
	SELECT json_object_agg(c.relname, (
		SELECT coalesce(json_object_agg(attname, format_type(atttypid, atttypmod)), '{}')
		FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped))
	FROM pg_class c WHERE c.relnamespace = n.oid AND c.relname IN ($2::name, $3::name, $4::name)))
FROM pg_namespace n
WHERE n.nspname = coalesce(
	nullif($1::name, ''),
	(SELECT nspname FROM pg_class c JOIN pg_namespace s ON s.oid = relnamespace WHERE relname = $2 AND pg_table_is_visible(c.oid)),
	current_schema())`

// lockCreation makes sinks take turns, because concurrent CREATE TABLE IF NOT EXISTS can fail. The key
// is "petiole" in ASCII.
const lockCreation = `SELECT pg_advisory_xact_lock(x'706574696f6c65'::bigint)`

const (
	addPosition    = `INSERT INTO {positions} (name, token) VALUES ($1, $2) ON CONFLICT (name) DO NOTHING`
	deletePosition = `DELETE FROM {positions} WHERE name = $1`
	readPosition   = `SELECT to_json(p) FROM {positions} p WHERE name = $1`
	findRow        = `SELECT 'true'::json FROM {table} WHERE time = $1 AND id = $2`
)

// findReload returns a row if the server has started since the last commit for table $1, or if the index of the
// positions $2 is younger than that commit, as after loading a dump.
const findReload = `
SELECT 'true'::json FROM {positions} p WHERE name = $1 AND (pg_postmaster_start_time() > p.time OR EXISTS (
	SELECT FROM pg_index i WHERE indrelid = $2::text::regclass AND age(i.xmin) BETWEEN 0 AND age(p.xmin)))`

// findHidden returns a row if row-level security hides all rows of the table $1, and no policy plainly admits the user to all.
const findHidden = `
SELECT 'true'::json WHERE row_security_active($1::text) AND NOT EXISTS (SELECT FROM {table}) AND NOT EXISTS (
	SELECT FROM pg_policy, unnest(polroles) r WHERE polrelid = $1::text::regclass AND polpermissive AND polcmd IN ('*', 'r')
		AND pg_get_expr(polqual, polrelid) = 'true' AND CASE WHEN r = 0 THEN true ELSE pg_has_role(r, 'USAGE') END)`

// readLastSeq returns the highest sequence among the latest rows, or null. It needs no scan of the table.
const readLastSeq = `SELECT coalesce(to_json(max(seq)), 'null') FROM (SELECT seq FROM {table} ORDER BY time DESC LIMIT 5000) r WHERE seq > 0`

// intact is true if the table still has the newest row that the position p covers. Each commit checks
// it, because the table may be restored between two commits. The row's time is the parameter $21: a join
// would make the server plan and lock every partition.
const intact = `(p.newest_id IS NULL OR EXISTS (SELECT FROM {table} r WHERE r.time = $21 AND r.id = p.newest_id))`

// passPruned gives the position of table $1 with the token $2 another newest row, if its own was deleted
// for its age. An edge that was away delivers old rows last. All remaining rows must be younger, and
// must reach the latest time that the sink has written. A restore truncates, creates or renames a table,
// so the catalog's entry for the oldest row's table must not have changed since the last commit.
const passPruned = `
UPDATE {positions} p SET (newest_time, newest_id) = (latest.time, latest.id)
FROM (SELECT time, id FROM {table} ORDER BY time DESC LIMIT 1) latest,
	(SELECT time, tableoid AS relation FROM {table} ORDER BY time LIMIT 1) oldest JOIN pg_class c ON c.oid = oldest.relation
WHERE p.name = $1 AND p.token = $2 AND oldest.time > p.newest_time AND latest.time >= p.latest_time
	AND age(c.xmin) NOT BETWEEN 0 AND age(p.xmin) - 1
RETURNING to_json(p)`

// insertRows takes an array for each column. In a select list unnest streams; in FROM it would copy.
const insertRows = `
INSERT INTO {table} (time, id, edge, subject, data, raw, headers, seq, stored)
SELECT unnest($1::timestamptz[]), unnest($2::uuid[]), unnest($3::text[]), unnest($4::text[]), unnest($5::jsonb[]),
	unnest($6::bytea[]), unnest($7::jsonb[]), unnest($8::bigint[]), unnest($9::timestamptz[])`

const skipRepeats = ` ON CONFLICT (time, id) DO NOTHING`

// commitBatch locks the position of table $10 if it has the token $11. Only then does it store the rows,
// the events $12 and the new position $14 to $20, with $22 unless that is NULL.
// $13 says that an event reports the missing newest row. $23 counts the batch's messages, with the duplicates.
// If it inserts nothing, the batch's last row can become the newest, provided that the table has it.
// The rows of a refill ($24) are old, so they become the newest only if there is none.
// latest_time stops at the commit's time, because users delete the rows of a clock that is far ahead.
// It returns the new counts and the newest row, or nothing.
const commitBatch = `
WITH locked AS (
	SELECT CASE WHEN NOT $13 THEN newest_id END AS id
	FROM {positions} p WHERE name = $10 AND token = $11 AND ($13 OR ` + intact + `) FOR UPDATE
), inserted AS (` + insertRows + `
	WHERE EXISTS (SELECT FROM locked)` + skipRepeats + `
	RETURNING time, id, raw IS NOT NULL AND data IS NULL AS is_raw
), reported AS (
	INSERT INTO {events} (name, time, kind, first, last, count, text)
	SELECT $10, e.* FROM locked, json_to_recordset($12) AS e(time timestamptz, kind text, first numeric, last numeric, count numeric, text text)
)
UPDATE {positions} p SET
	token = $14, account = $15, stream = $16, sequence = $17, time = $18, missed = $19, state = $20, exports = coalesce($22::json, p.exports),
	written = p.written + added.total - added.raw,
	raw = p.raw + added.raw,
	repeated = p.repeated + $23::int - added.total,
	latest_time = greatest(CASE WHEN NOT $13 THEN p.latest_time END, added.latest),
	newest_time = coalesce(newest.time, known.time),
	newest_id = coalesce(newest.id, known.id)
FROM locked
	LEFT JOIN LATERAL (
		SELECT r.time, r.id FROM {table} r WHERE (r.time, r.id) IN (($21, locked.id), ($1[cardinality($2)], $2[cardinality($2)]))
		ORDER BY r.stored DESC, r.seq DESC LIMIT 1) known ON true,
	(SELECT count(*) AS total, count(*) FILTER (WHERE is_raw) AS raw, max(time) AS time,
		max(least(time, $18::timestamptz)) AS latest FROM inserted) added
	LEFT JOIN LATERAL (SELECT time, id FROM inserted WHERE time = added.time AND NOT ($24 AND locked.id IS NOT NULL) LIMIT 1) newest ON true
WHERE p.name = $10
RETURNING json_build_object('written', p.written, 'raw', p.raw, 'repeated', p.repeated, 'newest_time', p.newest_time, 'newest_id', p.newest_id)`

// commitNewRows is like commitBatch, but fails at a repeat. It takes the server a quarter less time.
var commitNewRows = strings.Replace(commitBatch, skipRepeats, "", 1)

// declareRows hands rows to [tryRows], because a DO block takes no parameters. $10 is [insertRow].
const declareRows = `
DECLARE petiole_rows NO SCROLL CURSOR FOR
SELECT unnest($1::timestamptz[]) AS time, unnest($2::uuid[]) AS id, unnest($3::text[]) AS edge, unnest($4::text[]) AS subject,
	unnest($5::text[]) AS data, unnest($6::bytea[]) AS raw, unnest($7::jsonb[]) AS headers, unnest($8::bigint[]) AS seq,
	unnest($9::timestamptz[]) AS stored, $10::text AS statement`

const insertRow = `
INSERT INTO {table} (time, id, edge, subject, data, raw, headers, seq, stored) VALUES ($1, $2, $3, $4, $5::jsonb, $6, $7, $8, $9)` + skipRepeats

// tryRows inserts each row on its own, and opens the cursor petiole_failures on their errors. The
// server catches these, so they cost no round trip, and stay out of its log.
const tryRows = `
DO $$
DECLARE
	source refcursor := 'petiole_rows';
	result refcursor := 'petiole_failures';
	failures json[];
	r record;
	i int := 0;
BEGIN
	LOOP
		FETCH source INTO r;
		EXIT WHEN NOT FOUND;
		BEGIN
			EXECUTE r.statement USING r.time, r.id, r.edge, r.subject, r.data, r.raw, r.headers, r.seq, r.stored;
		EXCEPTION WHEN OTHERS OR assert_failure THEN
			failures := array_append(failures, json_build_object('row', i, 'code', SQLSTATE));
		END;
		i := i + 1;
	END LOOP;
	OPEN result FOR SELECT unnest(failures);
END $$`

// expand fills in the tables' names. It makes one pass, so braces in a name stay text.
func (t *Table) expand(sql string) string {
	return strings.NewReplacer(
		"{table}", t.qualify(t.options.Table),
		"{positions}", t.qualify(positionsTable),
		"{events}", t.qualify(eventsTable),
		"{periods}", t.qualify(periodsTable),
		"{changes}", t.qualify(changesTable),
	).Replace(sql)
}

func (t *Table) qualify(table string) string { return quoteName(t.schema) + "." + quoteName(table) }

func quoteName(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
