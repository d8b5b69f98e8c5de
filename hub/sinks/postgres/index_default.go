package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"petiole/hub/sinks/sink"
)

// This file gives a table the index that nobody has asked for. The table may be old and large, and its user may have
// narrow rights. So its rows never wait for long, and a survey comes first.

const (
	// smallTable is the size in bytes up to which the rows wait for the survey and the build.
	smallTable = 32 << 20
	// indexRetry is the pause after a failure on a large table, where each attempt is costly.
	indexRetry = 10 * time.Minute
)

// describeParts returns the [tableParts] of the table $1.
const describeParts = `
WITH RECURSIVE parts AS (SELECT $1::regclass::oid AS oid UNION SELECT inhrelid FROM pg_inherits JOIN parts ON inhparent = parts.oid)
SELECT json_build_object(
	'size', coalesce(sum(pg_table_size(c.oid)), 0),
	'leaves', json_agg(json_build_object('schema', nspname, 'name', relname)),
	'building', EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid() AND state = 'active'
		AND query ILIKE 'CREATE INDEX%Nats-Msg-Id%'))
FROM parts JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind = 'r'`

// tableParts describes where a table's rows are.
type tableParts struct {
	Size     int64
	Leaves   []struct{ Schema, Name string } // the table itself, or its partitions
	Building bool                            // another session of this user builds such an index
}

// findReusers returns the [sink.Survey.Reusers].
const findReusers = `
SELECT coalesce(json_agg(DISTINCT coalesce(edge, '')), '[]') FROM (
	SELECT edge FROM {table} WHERE ` + hasID + ` GROUP BY edge, subject, ` + messageID + ` HAVING min(` + contentKey + `) <> max(` + contentKey + `)) r`

// withoutTimeLimits lifts the limits that a server sets. It must hold beyond a transaction, outside which an index is built concurrently.
const withoutTimeLimits = `
SELECT set_config(name, '0', false) FROM pg_settings WHERE name IN ('statement_timeout', 'lock_timeout', 'transaction_timeout') AND setting <> '0'`

var _ sink.Indexer = (*Table)(nil)

// Index implements [sink.Indexer].
func (t *Table) Index(ctx context.Context, surveyed bool) (survey *sink.Survey, err error) {
	switch {
	case !t.options.DeduplicateByDefault || t.index.name != "" && surveyed:
		return nil, nil
	case t.conn == nil:
		return nil, sink.ErrConflict
	}
	err = t.reconnecting(ctx, func() (err error) {
		survey, err = t.advanceIndex(ctx, surveyed)
		return err
	})
	if !errors.Is(err, sink.ErrIndexing) && !errors.Is(err, sink.ErrNoIndex) {
		t.finish(&err)
	}
	return survey, err
}

// ExemptsReusers implements [sink.Indexer].
func (t *Table) ExemptsReusers() bool { return t.options.DeduplicateByDefault }

func (t *Table) advanceIndex(ctx context.Context, surveyed bool) (*sink.Survey, error) {
	x := &t.index
	if survey, err := x.collect(); survey != nil || err != nil {
		return survey, err
	}
	found, err := t.inspectIndex(ctx, t.schema, t.options.Table)
	x.manual = ""
	switch {
	case err != nil || !found.Indexable:
		return nil, err
	case found.Valid:
		x.name = found.Name
		if surveyed { // a deleted position takes the survey with it
			return nil, nil
		}
	}
	manual := t.createIndex(found)
	if found.Name != "" {
		manual = "DROP INDEX " + t.qualify(found.Name) + "; " + manual
	}
	refused := func(cause string) error {
		return fmt.Errorf("%w: %s; as an administrator, run %s", sink.ErrNoIndex, cause, manual)
	}
	if surveyed && !found.Allowed {
		x.manual = manual
		return nil, refused("its user may not create the index")
	}
	if time.Now().Before(x.retry) {
		return nil, refused("preparing the index has failed: " + inPlainWords(x.failure))
	}
	survey, err := t.workOnIndex(ctx, surveyed, manual)
	switch {
	case hasState(err, "") && !t.conn.IsClosed():
		return nil, refused("preparing the index has failed: " + inPlainWords(err))
	case err != nil:
		return nil, err
	case survey != nil:
		return survey, nil
	}
	x.name = found.Free
	return nil, nil
}

// workOnIndex makes the survey, or else runs the script that builds the index. On a large table it only begins that,
// and returns [sink.ErrIndexing].
func (t *Table) workOnIndex(ctx context.Context, surveyed bool, script string) (*sink.Survey, error) {
	var parts tableParts
	_, err := t.query(ctx, &parts, describeParts, t.qualify(t.options.Table))
	switch {
	case err != nil:
		return nil, err
	case parts.Building:
		return nil, sink.ErrIndexing
	case parts.Size <= smallTable && !surveyed:
		return t.survey(ctx)
	case parts.Size <= smallTable:
		return nil, t.conn.Exec(ctx, lockCreation+"; "+impatient+"; "+script).Close()
	}
	x, side := &t.index, &Table{options: t.options, schema: t.schema}
	if err := side.connect(ctx); err != nil {
		side.disconnect()
		x.failure, x.retry = err, time.Now().Add(indexRetry)
		return nil, sink.ErrIndexing
	}
	survey := new(sink.Survey)
	x.survey = nil
	if !surveyed {
		x.survey = survey
	}
	x.build(side.conn, func(ctx context.Context) error {
		if err := side.conn.Exec(ctx, withoutTimeLimits).Close(); err != nil {
			return err
		}
		defer func() { _ = side.conn.Exec(ctx, "RESET ALL").Close() }() // a pooler passes the connection on
		if surveyed {
			return side.buildConcurrently(ctx, &parts)
		}
		result, err := side.survey(ctx)
		*survey = *result
		return err
	})
	return nil, sink.ErrIndexing
}

// collect returns [sink.ErrIndexing] during the work in the background, and then once its survey, if it has made one.
func (x *idIndex) collect() (*sink.Survey, error) {
	if x.built == nil {
		return nil, nil
	}
	select {
	case x.failure = <-x.built:
		x.built = nil
	default:
		return nil, sink.ErrIndexing
	}
	if x.failure != nil {
		x.retry = time.Now().Add(indexRetry)
		return nil, nil
	}
	return x.survey, nil
}

// survey never returns a nil result.
func (t *Table) survey(ctx context.Context) (*sink.Survey, error) {
	var s sink.Survey
	_, err := t.query(ctx, &s.Reusers, t.expand(findReusers))
	slices.Sort(s.Reusers)
	return &s, err
}

// buildConcurrently builds the index while the table takes rows. A partitioned table cannot do that itself, but adopts
// the indexes of its partitions.
func (t *Table) buildConcurrently(ctx context.Context, parts *tableParts) error {
	for _, leaf := range parts.Leaves {
		found, err := t.inspectIndex(ctx, leaf.Schema, leaf.Name)
		if err != nil {
			return err
		}
		if found.Valid {
			continue
		}
		schema := quoteName(leaf.Schema) + "."
		if found.Name != "" { // an interrupted build has left it
			if err := t.conn.Exec(ctx, "DROP INDEX CONCURRENTLY IF EXISTS "+schema+quoteName(found.Name)).Close(); err != nil {
				return err
			}
		}
		create := "CREATE INDEX CONCURRENTLY " + quoteName(found.Free) + " ON " + schema + quoteName(leaf.Name) + indexDefinition
		if err := t.conn.Exec(ctx, create).Close(); err != nil {
			return err
		}
	}
	found, err := t.inspectIndex(ctx, t.schema, t.options.Table)
	if err != nil || found.Valid {
		return err
	}
	return t.conn.Exec(ctx, t.createIndex(found)).Close()
}
