package postgres

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"petiole/hub/sinks/sink"
	"petiole/internal/fleet/completeness"
)

// periodsShape names its columns like the JSON fields of sink.PeriodRow. It has no key, because one statement
// deletes and inserts an edge's rows.
var periodsShape = shape{columns: []column{
	{"name", "text", required},
	{"edge", "text", required},
	{"since", timestamptz, required},
	{"until", timestamptz, required},
	{"state", "text", required},
	{"cause", "text", ""},
	{"missing", "bigint", ""},
	{"closed_by", "text", ""},
	{"closed_at", timestamptz, ""},
	{"reason", "text", ""},
}}

const (
	periodColumns = `edge, since, until, state, cause, missing, closed_by, closed_at, reason`
	readPeriods   = `SELECT to_json(r) FROM (SELECT ` + periodColumns + ` FROM {periods} WHERE name = $1 AND until >= $2 AND since <= $3) r`
	// impatient keeps a lock on the periods from holding up the rows.
	impatient = `SET LOCAL lock_timeout = '2s'`
)

// writePeriods gives the position of table $1 the token $3, the state $4 and, unless it is NULL, $8, if it has the
// token $2. Only then does it apply a [sink.Edit], which deletes $5 and inserts $6. $7 is the time for [intact].
// $9 is the earliest time in $5, with which the index skips older rows.
var writePeriods = `
WITH moved AS (
	UPDATE {positions} p SET token = $3, state = $4, exports = coalesce($8::json, p.exports)
	WHERE name = $1 AND token = $2 AND ` + strings.Replace(intact, "$21", "$7", 1) + ` RETURNING name
), deleted AS (
	DELETE FROM {periods} WHERE name = $1 AND until >= $9 AND until >= ($5::jsonb->>edge)::timestamptz AND EXISTS (SELECT FROM moved)
), inserted AS (
	INSERT INTO {periods} (name, ` + periodColumns + `)
	SELECT moved.name, ` + periodColumns + ` FROM moved, json_populate_recordset(NULL::{periods}, $6)
)
SELECT name FROM moved`

// createPeriods returns the statements that create the table.
func (t *Table) createPeriods() []string {
	name := t.qualify(periodsTable)
	return []string{
		"CREATE TABLE IF NOT EXISTS " + name + periodsShape.shortDefinition(),
		"CREATE INDEX IF NOT EXISTS petiole_periods_until ON " + name + " (name, until)",
		"ALTER TABLE " + name + " REPLICA IDENTITY FULL", // in a publication, it would refuse deletions
	}
}

// ReadPeriods implements [sink.Destination].
func (t *Table) ReadPeriods(ctx context.Context) (sink.Periods, error) {
	return t.readPeriods(ctx, completeness.Interval{})
}

// HasPeriods implements [sink.Destination].
func (t *Table) HasPeriods(ctx context.Context, all sink.Periods, within completeness.Interval) (bool, error) {
	found, err := t.readPeriods(ctx, within)
	return err == nil && found.Equal(all.Touching(within)), err
}

// readPeriods returns the periods that overlap or touch an interval.
func (t *Table) readPeriods(ctx context.Context, within completeness.Interval) (all sink.Periods, err error) {
	defer t.finishPeriods(&err)
	if t.conn == nil {
		return nil, sink.ErrConflict
	}
	if err := t.reconnecting(ctx, func() error { return t.preparePeriods(ctx) }); err != nil {
		return nil, err
	}
	since, until := sink.Bounds(within)
	result, err := t.readCommitted(ctx, t.expand(readPeriods), textParams(t.options.Table, since, until), nil, impatient)
	if err != nil {
		return nil, err
	}
	rows := make([]sink.PeriodRow, len(result.Rows))
	for i, columns := range result.Rows {
		if len(columns) != 1 || json.Unmarshal(columns[0], &rows[i]) != nil {
			return nil, fmt.Errorf("%w: a row of %s is unreadable; delete the rows that you have edited", sink.ErrNoPeriods, t.qualify(periodsTable))
		}
	}
	return sink.PeriodsOf(rows), nil
}

// preparePeriods checks the table, or creates it. It asks for the right first, or each attempt would fill the server's log.
func (t *Table) preparePeriods(ctx context.Context) error {
	var description struct{ Tables map[string]columnTypes }
	if _, err := t.query(ctx, &description, describeTables, t.schema, periodsTable, periodsTable, periodsTable); err != nil {
		return err
	}
	if found := description.Tables[periodsTable]; found != nil {
		if wanted := periodsShape.lacks(found); wanted != "" {
			return fmt.Errorf("%w: table %s needs the columns %s; alter or rename it", sink.ErrNoPeriods, t.qualify(periodsTable), wanted)
		}
		return nil
	}
	var allowed bool
	if _, err := t.query(ctx, &allowed, `SELECT to_json(has_schema_privilege($1::text, 'CREATE'))`, t.schema); err != nil {
		return err
	}
	publication, err := t.unpreparedPublication(ctx)
	if err != nil {
		return err
	}
	create := strings.Join(t.createPeriods(), "; ")
	if publication != "" {
		return fmt.Errorf("%w: their new table would stop the subscribers of publication %s; first at each subscriber, run %s; "+
			"then in the sink's database, run %[3]s; %s", sink.ErrNoPeriods, quoteName(publication), create, t.grantPeriods())
	}
	if !allowed {
		return fmt.Errorf("%w: its user may not create their table; run %s; %s", sink.ErrNoPeriods, create, t.grantPeriods())
	}
	return t.conn.Exec(ctx, lockCreation+"; "+create).Close() // one transaction
}

func (t *Table) grantPeriods() string {
	return t.expand("GRANT SELECT, INSERT, DELETE ON {periods} TO ") + quoteName(t.user)
}

// WritePeriods implements [sink.Destination].
func (t *Table) WritePeriods(ctx context.Context, p sink.Position, all, stored sink.Periods) (_ sink.Position, err error) {
	defer t.finishPeriods(&err)
	if t.conn == nil {
		return p, sink.ErrConflict
	}
	edit, earliest := all.EditOf(stored), "infinity"
	for _, until := range edit.Delete {
		earliest = min(earliest, until) // "-infinity" and "infinity" sort as text too
	}
	state, err1 := json.Marshal(p.State)
	edges, err2 := json.Marshal(edit.Delete)
	rows, err3 := json.Marshal(edit.Insert)
	if err := errors.Join(err1, err2, err3); err != nil {
		return p, err
	}
	token := rand.Text()
	newest, exports := t.optionalParams(&p)
	params := append(textParams(t.options.Table, p.Token, token), state, edges, rows, newest, exports, []byte(earliest))
	err = t.reconnecting(ctx, func() error {
		result, err := t.readCommitted(ctx, t.expand(writePeriods), params, nil, impatient)
		if err == nil && len(result.Rows) == 0 {
			return sink.ErrConflict
		}
		return err
	})
	if err == nil {
		p.Token, t.exports = token, p.Exports
	}
	return p, err
}

// finishPeriods is like [Table.finish], but keeps the connection if the server has only refused a statement.
func (t *Table) finishPeriods(err *error) {
	switch {
	case errors.Is(*err, sink.ErrNoPeriods):
	case !hasState(*err, "") || t.conn == nil || t.conn.IsClosed():
		t.finish(err)
	case hasState(*err, missingRight):
		*err = fmt.Errorf("%w: %s; run %s", sink.ErrNoPeriods, inPlainWords(*err), t.grantPeriods())
	default:
		*err = fmt.Errorf("%w: %s; if this lasts, see the database's log, and look for locks on %s", sink.ErrNoPeriods, inPlainWords(*err), t.qualify(periodsTable))
	}
}
