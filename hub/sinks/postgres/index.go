package postgres

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"petiole/hub/sinks/sink"
)

// indexDefinition serves both values of deduplicate. It is not unique, because a table may have duplicates
// already, and a unique index of a partitioned table must include the time.
const indexDefinition = ` (` + subjectKey + `, ` + idKey + `, ` + contentKey + `, ` + edgeKey + `) WHERE ` + hasID

// describeIndex finds the index of table $1 by its definition, because tables get renamed and copied. It also
// returns a free name that begins with $2.
const describeIndex = `
SELECT json_build_object('name', found.relname, 'valid', found.indisvalid, 'indexable', t.relkind IN ('r', 'p'),
	'allowed', pg_has_role(t.relowner, 'USAGE') AND has_schema_privilege(t.relnamespace, 'CREATE'),
	'free', (SELECT name FROM generate_series(0, 999) n, concat($2::text, nullif(n, 0)) name
		WHERE NOT EXISTS (SELECT FROM pg_class WHERE relnamespace = t.relnamespace AND relname = name::name) ORDER BY n LIMIT 1))
FROM pg_class t LEFT JOIN LATERAL (
	SELECT relname, indisvalid FROM pg_index JOIN pg_class c ON c.oid = indexrelid
	WHERE indrelid = t.oid AND pg_get_indexdef(indexrelid) LIKE '%hashtext%subject%Nats-Msg-Id%jsonb_hash%edge%'
	ORDER BY indisvalid DESC LIMIT 1) found ON true
WHERE t.oid = $1::regclass`

// beforeBuild lifts those time limits that the server has, and makes nodes take turns. Its lock does not block readers.
const beforeBuild = `
SET LOCAL statement_timeout = 0;
SELECT set_config(name, '0', true) FROM pg_settings WHERE name IN ('lock_timeout', 'transaction_timeout');
LOCK {table} IN SHARE ROW EXCLUSIVE MODE; `

// buildPatience is how long Open waits for a build, before it tells the operator.
const buildPatience = 3 * time.Second

var errBuilding = errors.New("the sink is building the index for deduplicate, and writes again when that is done; " +
	"if this lasts, see pg_stat_progress_create_index, and look for locks in pg_stat_activity")

// idIndex is the index by which the sink finds duplicates. Its build may outlast any call's timeout, so it runs in the background.
type idIndex struct {
	name   string     // empty unless the table has a valid one
	manual string     // the statement that an administrator must run, or ""
	built  chan error // nil unless work in the background has an unread result
	cancel context.CancelFunc

	// Only [Table.Index] uses these.
	survey  *sink.Survey // the result of that work, if it is a survey
	failure error
	retry   time.Time // when to try again after the failure
}

// build calls work in the background, and then closes the connection.
func (x *idIndex) build(conn *pgconn.PgConn, work func(context.Context) error) {
	ctx, cancel := context.WithCancel(context.Background())
	built := make(chan error, 1)
	x.built, x.cancel = built, cancel
	go func() {
		defer cancel()
		err := work(ctx)
		hangUp(conn)
		built <- err
	}()
}

// await returns the result of the build, if there is one, or [errBuilding].
func (x *idIndex) await(ctx context.Context) error {
	if x.built == nil {
		return nil
	}
	select {
	case err := <-x.built:
		x.built = nil
		if err != nil {
			return fmt.Errorf("the sink cannot build the index for deduplicate: %w", err)
		}
		return nil
	case <-time.After(buildPatience):
	case <-ctx.Done():
	}
	return errBuilding
}

// abandon cancels the build, if there is one.
func (x *idIndex) abandon() {
	if x.built != nil {
		x.cancel()
		x.built = nil
	}
}

// prepareIndexed is like [Table.prepare], and also provides the index if the rows must wait for it.
func (t *Table) prepareIndexed(ctx context.Context) error {
	if t.options.DeduplicateByDefault {
		t.index.name = ""
		return t.prepare(ctx)
	}
	for range 2 { // the second round finds what the first has built
		if err := t.index.await(ctx); err != nil {
			return err
		}
		if err := t.prepare(ctx); err != nil || !t.options.Deduplicate {
			return err
		}
		if err := t.findIndex(ctx); err != nil || t.index.built == nil {
			return err
		}
	}
	return errBuilding
}

// indexState is the result of [describeIndex].
type indexState struct {
	Name, Free                string
	Valid, Indexable, Allowed bool
}

// inspectIndex describes the index of a table or a partition.
func (t *Table) inspectIndex(ctx context.Context, schema, table string) (found indexState, err error) {
	const suffix = "_deduplicate"
	stem := strings.ToValidUTF8(table[:min(len(table), maxName-len(suffix+"999"))], "")
	_, err = t.query(ctx, &found, describeIndex, quoteName(schema)+"."+quoteName(table), stem+suffix)
	return found, err
}

// createIndex returns the statement that builds the index in one transaction.
func (t *Table) createIndex(found indexState) string {
	return "CREATE INDEX IF NOT EXISTS " + quoteName(found.Free) + t.expand(" ON {table}") + indexDefinition
}

// findIndex records the index's name, or starts its build, which takes over the connection.
func (t *Table) findIndex(ctx context.Context) error {
	table := t.options.Table
	found, err := t.inspectIndex(ctx, t.schema, table)
	if err != nil {
		return err
	}
	create := t.createIndex(found)
	switch {
	case found.Valid:
		t.index.name = found.Name
		return nil
	case found.Name != "":
		return fmt.Errorf("the index for deduplicate is unfinished; wait if you are building it, and otherwise run DROP INDEX %s", t.qualify(found.Name))
	case !found.Indexable:
		return fmt.Errorf("deduplicate needs an index, which a view or a foreign table such as %s cannot have; name a table, or remove the setting", t.qualify(table))
	case !found.Allowed:
		return fmt.Errorf("deduplicate needs an index, which the sink's user may not create; as an administrator, run %s", create)
	}
	conn, script := t.conn, t.expand(beforeBuild)+create
	t.index.build(conn, func(ctx context.Context) error { return conn.Exec(ctx, script).Close() })
	t.conn = nil
	return nil
}
