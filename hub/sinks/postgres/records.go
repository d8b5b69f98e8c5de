package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"petiole/hub/sinks/sink"
)

// This file provides the table of changes and its triggers, or says why it cannot.

// describeRecords returns the [recordsState] of the table $1 with the name $2, the table of changes $3 and the function $4.
// It reads only the catalog, so it waits for no lock.
const describeRecords = `
WITH RECURSIVE parts AS (
	SELECT to_regclass($1)::oid AS oid UNION SELECT inhrelid FROM pg_inherits JOIN parts ON inhparent = parts.oid)
SELECT json_build_object(
	'plain', t.relkind IN ('r', 'p'),
	'recent', current_setting('server_version_num')::int >= 140000,
	'function', strpos(f.prosrc, $3) > 0,
	'columns', (SELECT json_object_agg(attname, format_type(atttypid, atttypmod)) FROM pg_attribute WHERE attrelid = c.oid AND NOT attisdropped),
	'triggers', (SELECT count(*) FROM pg_trigger WHERE tgrelid = t.oid AND tgfoid = f.oid AND tgname IN ('` + updateTrigger + `', '` + deleteTrigger + `')
		AND tgargs = convert_to($2, getdatabaseencoding()) || decode('00', 'hex')),
	'disabled', EXISTS (SELECT FROM pg_trigger JOIN parts ON parts.oid = tgrelid WHERE tgfoid = f.oid AND tgenabled NOT IN ('O', 'A')),
	'owner', pg_get_userbyid(coalesce(f.proowner, c.relowner)),
	'candidate', (SELECT rolname FROM pg_roles WHERE oid = t.relowner AND NOT rolsuper),
	'readable', has_table_privilege(c.oid, 'SELECT'),
	'writable', has_table_privilege(c.oid, 'INSERT') AND has_table_privilege(c.oid, 'UPDATE'),
	'allowed', has_table_privilege(t.oid, 'TRIGGER') AND coalesce(pg_has_role(coalesce(f.proowner, c.relowner), 'USAGE'), true)
		AND (f.oid IS NOT NULL AND c.oid IS NOT NULL OR has_schema_privilege(t.relnamespace, 'CREATE')))
FROM pg_class t LEFT JOIN pg_class c ON c.oid = to_regclass($3) LEFT JOIN pg_proc f ON f.oid = to_regprocedure($4)
WHERE t.oid = to_regclass($1)`

// recordsState is what a database has of the things that the records need.
type recordsState struct {
	Plain    bool        // the sink's table is no view, and not foreign
	Recent   bool        // the server can replace triggers
	Function bool        // it exists, and names the table of changes by the present name of its schema
	Columns  columnTypes // of the table of changes, or nil
	Triggers int         // those that call the function with the table's present name
	Disabled bool        // one of them is, perhaps only in a partition

	Owner     string // of the function or the table of changes, if one exists
	Candidate string // the owner of the sink's table, unless that is a superuser

	Readable, Writable bool // the sink's rights to the table of changes
	Allowed            bool // the sink may create what is missing
}

func (s *recordsState) hasTriggers() bool { return s.Triggers == 2 }

func (s *recordsState) complete() bool { return s.Columns != nil && s.Function && s.hasTriggers() }

// binding reports whether the sink must read the records. If it may not, although its own table has written them,
// the rows must wait, or they could undo a change.
func (s *recordsState) binding() bool {
	return s.Columns != nil && changesShape.lacks(s.Columns) == "" && (s.Readable || s.Triggers > 0)
}

var errForgets = fmt.Errorf("%w: remove its `remember: false`, and reload", sink.ErrForgets)

var _ sink.Recorder = (*Table)(nil)

// Remember implements [sink.Recorder].
func (t *Table) Remember(ctx context.Context) error {
	switch {
	case !t.options.Remember:
		return errForgets
	case t.conn == nil:
		return sink.ErrConflict
	}
	err := t.reconnecting(ctx, func() error { return t.prepareRecords(ctx) })
	if !errors.Is(err, sink.ErrNoRecords) && !errors.Is(err, sink.ErrForgets) {
		t.finish(&err)
	}
	return err
}

// readsRecords reports whether the sink must ask the records about a message.
func (t *Table) readsRecords(ctx context.Context) (_ bool, err error) {
	if t.options.Remember && !t.hasRecords { // an administrator may just have created them
		_, err = t.inspectRecords(ctx)
	}
	return t.hasRecords, err
}

// inspectRecords describes the records, and sets t.hasRecords.
func (t *Table) inspectRecords(ctx context.Context) (*recordsState, error) {
	var s recordsState
	table := t.options.Table
	found, err := t.query(ctx, &s, describeRecords, t.qualify(table), table, t.qualify(changesTable), t.function())
	if !found {
		return nil, cmp.Or(err, sink.ErrConflict) // the writer opens the table again, and so creates it
	}
	t.hasRecords = s.binding()
	return &s, nil
}

// prepareRecords creates what is missing. It returns [sink.ErrNoRecords] unless all works then.
func (t *Table) prepareRecords(ctx context.Context) error {
	if !t.options.Remember {
		return nil
	}
	s, err := t.inspectRecords(ctx)
	if err != nil {
		return err
	}
	switch wanted := changesShape.lacks(s.Columns); {
	case t.options.RememberByDefault && (!s.Plain || !s.Recent):
		return fmt.Errorf("%w, which needs PostgreSQL 14 and no view or foreign table: change that, or give the sink `remember: false`", sink.ErrForgets)
	case !s.Plain:
		return noRecords("%s is a view or a foreign table; name a table, or remove `remember`", t.qualify(t.options.Table))
	case s.Columns != nil && wanted != "":
		return noRecords("table %s needs the columns %s; alter or rename it", t.qualify(changesTable), wanted)
	case !s.complete():
		if err := t.createRecords(ctx, s); err != nil {
			return err
		}
		if s, err = t.inspectRecords(ctx); err != nil {
			return err
		}
	}
	switch {
	case s.Disabled:
		return noRecords("a trigger is disabled; run ALTER TABLE %s ENABLE TRIGGER %s, ENABLE TRIGGER %s", t.qualify(t.options.Table), updateTrigger, deleteTrigger)
	case !s.Readable || !s.Writable:
		return noRecords("its user lacks a right; run %s", t.grantChanges())
	}
	return nil
}

// createRecords asks for the rights first, or each attempt would fill the server's log.
func (t *Table) createRecords(ctx context.Context, s *recordsState) error {
	manual := t.recordsScript(s, cmp.Or(s.Owner, s.Candidate, t.user)) + "; " + t.grantChanges()
	if t.index.manual != "" { // an administrator gets one line for all
		manual = t.index.manual + "; " + manual
	}
	if s.Columns == nil {
		publication, err := t.publication(ctx)
		if err != nil {
			return err
		}
		if publication != "" {
			return noRecords("a new table would stop the subscribers of publication %s; first at each subscriber, run %s; then in the sink's database, run %s",
				quoteName(publication), strings.Join(t.createChanges(), "; "), manual)
		}
	}
	if !s.Allowed {
		return noRecords("the trigger is missing, and its user may not create it; as an administrator, run %s", manual)
	}
	err := t.conn.Exec(ctx, lockCreation+"; "+impatient+"; "+t.recordsScript(s, s.Owner)).Close() // one transaction
	if hasState(err, "") && !t.conn.IsClosed() {
		return noRecords("creating the trigger has failed: %s; if this lasts, look for locks in pg_stat_activity, or as an administrator, run %s", inPlainWords(err), manual)
	}
	return err
}

// recordsScript creates what s lacks, and gives that to owner unless it is "".
func (t *Table) recordsScript(s *recordsState, owner string) string {
	var script []string
	add := func(object string, statements []string) {
		script = append(script, statements...)
		if owner != "" {
			script = append(script, "ALTER "+object+" OWNER TO "+quoteName(owner))
		}
	}
	if s.Columns == nil {
		add("TABLE "+t.qualify(changesTable), t.createChanges())
	}
	if !s.Function {
		add("FUNCTION "+t.function(), t.createFunction())
	}
	if !s.hasTriggers() {
		script = append(script, t.createTriggers()...)
	}
	return strings.Join(script, "; ")
}

func (t *Table) grantChanges() string {
	return t.expand("GRANT SELECT, INSERT, UPDATE ON {changes} TO ") + quoteName(t.user)
}

func noRecords(format string, args ...any) error {
	return fmt.Errorf("%w: %s", sink.ErrNoRecords, fmt.Sprintf(format, args...))
}
