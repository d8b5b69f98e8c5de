package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// shape is what a table needs. It may have more columns.
type shape struct {
	columns []column
	key     string
}

// column has its type as format_type prints it.
type column struct{ name, sqlType, constraints string }

const (
	timestamptz = "timestamp with time zone"
	required    = "NOT NULL"
)

var rowsShape = shape{key: "time, id", columns: []column{
	{"time", timestamptz, required},
	{"id", "uuid", required},
	{"edge", "text", ""},
	{"subject", "text", required},
	{"data", "jsonb", ""},
	{"raw", "bytea", ""},
	{"headers", "jsonb", ""},
	{"seq", "bigint", required},
	{"stored", timestamptz, required},
}}

// positionsShape names its columns like the JSON fields of sink.Position.
var positionsShape = shape{key: "name", columns: []column{
	{"name", "text", required},
	{"account", "text", ""},
	{"stream", "text", ""},
	{"sequence", "numeric", ""},
	{"time", timestamptz, ""},
	{"written", "numeric", "NOT NULL DEFAULT 0"},
	{"raw", "numeric", "NOT NULL DEFAULT 0"},
	{"repeated", "numeric", "NOT NULL DEFAULT 0"},
	{"missed", "numeric", "NOT NULL DEFAULT 0"},
	{"newest_time", timestamptz, ""},
	{"newest_id", "uuid", ""},
	{"latest_time", timestamptz, ""},
	{"token", "text", required},
	{"state", "json", ""},
	{"exports", "json", ""},
}}

var eventsShape = shape{columns: []column{
	{"name", "text", required},
	{"time", timestamptz, required},
	{"kind", "text", required},
	{"first", "numeric", required},
	{"last", "numeric", required},
	{"count", "numeric", required},
	{"text", "text", required},
}}

// columnTypes describes a table that exists.
type columnTypes map[string]string

func (s shape) definition() string {
	var parts []string
	for _, c := range s.columns {
		parts = append(parts, c.name+" "+c.sqlType+" "+c.constraints)
	}
	if s.key != "" {
		parts = append(parts, "PRIMARY KEY ("+s.key+")")
	}
	return " (" + strings.Join(parts, ", ") + ")"
}

// shortDefinition is for statements that an operator may have to read.
func (s shape) shortDefinition() string {
	return strings.NewReplacer(timestamptz, "timestamptz", " ,", ",", " )", ")").Replace(s.definition())
}

// lacks lists the missing columns. It demands exact types, because the server would silently round or cut values for similar ones.
func (s shape) lacks(found columnTypes) string {
	var wanted []string
	for _, c := range s.columns {
		switch got := strings.Replace(found[c.name], "timestamp(6)", "timestamp", 1); got {
		case c.sqlType:
		case "":
			wanted = append(wanted, c.name+" "+c.sqlType)
		default:
			wanted = append(wanted, c.name+" "+c.sqlType+" (not "+got+")")
		}
	}
	return strings.Join(wanted, ", ")
}

func (s shape) check(table string, found columnTypes) error {
	wanted := s.lacks(found)
	if wanted == "" {
		return nil
	}
	return fmt.Errorf("table %s has another shape: it needs the columns %s; alter it, or name a new table, which the sink creates", table, wanted)
}

// inspect connects, resolves the schema, and describes the tables of rows, positions and events, if they exist.
func (t *Table) inspect(ctx context.Context) (map[string]columnTypes, error) {
	if err := t.connect(ctx); err != nil {
		return nil, err
	}
	var description struct {
		Schema, Other string
		Tables        map[string]columnTypes
	}
	found, err := t.query(ctx, &description, describeTables, t.options.Schema, t.options.Table, positionsTable, eventsTable)
	switch {
	case err != nil:
		return nil, err
	case !found && t.options.Schema == "":
		return nil, errors.New("the user's search_path has no schema that it may use; set the sink's schema, or GRANT USAGE on one")
	case !found:
		return nil, fmt.Errorf("schema %[1]s does not exist; run CREATE SCHEMA %[1]s AUTHORIZATION %[2]s", quoteName(t.options.Schema), quoteName(t.user))
	}
	// The search_path skips a schema that the user may no longer use. A new table would have other grants.
	if t.options.Schema == "" && (description.Tables[t.options.Table] == nil || description.Tables[positionsTable] == nil) {
		if former := cmp.Or(description.Other, t.schema); former != "" && former != description.Schema {
			return nil, fmt.Errorf("the sink's table may belong in schema %[1]s, but the user's search_path leads to %[2]s; "+
				"set the sink's schema to the right one, or GRANT USAGE ON SCHEMA %[1]s TO %[3]s", quoteName(former), quoteName(description.Schema), quoteName(t.user))
		}
	}
	t.schema = description.Schema
	return description.Tables, nil
}

// prepare checks the tables, and creates the missing ones in one transaction. If all exist, the user
// needs no right to create tables.
func (t *Table) prepare(ctx context.Context) error {
	tables, err := t.inspect(ctx)
	if err != nil {
		return err
	}
	var batch pgconn.Batch
	add := func(sql string, args ...string) { batch.ExecParams(sql, textParams(args...), nil, nil, nil) }
	add(lockCreation)
	names := []string{t.options.Table, positionsTable, eventsTable}
	for i, s := range []shape{rowsShape, positionsShape, eventsShape} {
		if found := tables[names[i]]; found == nil {
			add("CREATE TABLE IF NOT EXISTS " + t.qualify(names[i]) + s.definition())
			if s.key == "" { // in a publication, it would refuse updates and deletions
				add("ALTER TABLE " + t.qualify(names[i]) + " REPLICA IDENTITY FULL")
			}
		} else if err := s.check(t.qualify(names[i]), found); err != nil {
			return err
		}
	}
	if len(tables) == len(names) {
		return nil
	}
	if tables[t.options.Table] == nil {
		add(t.expand(deletePosition), t.options.Table) // a new table is filled from the stream's start
	}
	return t.conn.ExecBatch(ctx, &batch).Close()
}
