package postgres

import "strings"

// This file defines what the records of changes add to a schema. Databases keep these definitions, so their
// meaning must never change. Operators paste them as one line, so they have no comments.

// changesShape has a record for each change of a row. It has no key, because a row may change again.
var changesShape = shape{columns: []column{
	{"name", "text", required}, // of the sink's table
	{"time", timestamptz, required},
	{"id", "uuid", required},
	{"edge", "text", ""},
	// change is 'corrected' or 'deleted'. An erasure adds a 'copy' for a duplicate's message, which never had a row.
	{"change", "text", required},
	// If the change has given the row another key, the old one counts as deleted, and these name the new one.
	{"new_time", timestamptz, ""},
	{"new_id", "uuid", ""},
	{"receipt", "bytea", ""},                       // see [fingerprintOf]
	{"removed", "text[]", "NOT NULL DEFAULT '{}'"}, // the top-level fields that the change has taken out of data
	{"content", "bytea", ""},                       // see [contentOf]
	{"changed_at", timestamptz, "NOT NULL DEFAULT now()"},
	{"changed_by", "text", required},
	{"reason", "text", ""},
	{"erased_at", timestamptz, ""},
	{"erased_by", "text", ""},
	{"doubles", timestamptz + "[]", ""}, // unused, but the predecessor demands it
}}

const (
	recordFunction = "petiole_remember"
	updateTrigger  = "petiole_update"
	deleteTrigger  = "petiole_delete"
)

// fingerprintOf returns the SQL for the digest of a row's subject and Nats-Msg-Id. It is NULL without an ID.
func fingerprintOf(row string) string {
	return `sha256(convert_to(` + row + `.subject || ' ' || nullif(` + row + `.headers->>'Nats-Msg-Id', ''), 'UTF8'))`
}

// contentOf returns the SQL for the digest of a row's payload without the fields in the array removed.
func contentOf(row, removed string) string {
	kept := `CASE jsonb_typeof(` + row + `.data) WHEN 'object' THEN ` + row + `.data - ` + removed + ` ELSE ` + row + `.data END`
	return `sha256(coalesce(convert_to((` + kept + `)::text, 'UTF8'), ` + row + `.raw, ''))`
}

// recordChange is the body of the triggers' function, whose argument is the table's name.
// If a change empties data, no field counts as removed, or every payload with those fields would equal the old one.
// An UPDATE that moves a row to another partition also fires the trigger for deletions, but has its record already.
var recordChange = `
DECLARE
	why text := nullif(current_setting('petiole.reason', true), '');
	moved boolean := TG_OP = 'UPDATE' AND (NEW.time, NEW.id) <> (OLD.time, OLD.id);
	fields text[] := '{}';
BEGIN
	IF TG_OP = 'DELETE' THEN
		IF EXISTS (SELECT FROM {changes} c WHERE (c.name, c.time, c.id, c.changed_at) = (TG_ARGV[0], OLD.time, OLD.id, now()) AND c.new_id IS NOT NULL) THEN
			RETURN NULL;
		END IF;
	ELSIF why IS NULL AND NOT moved AND (NEW.edge, NEW.subject, NEW.data, NEW.raw, NEW.headers) IS NOT DISTINCT FROM (OLD.edge, OLD.subject, OLD.data, OLD.raw, OLD.headers) THEN
		RETURN NEW;
	ELSIF jsonb_typeof(OLD.data) = 'object' AND jsonb_typeof(NEW.data) = 'object' AND NEW.data <> '{}' THEN
		fields := ARRAY(SELECT k FROM jsonb_object_keys(OLD.data) k WHERE NOT NEW.data ? k);
	END IF;
	INSERT INTO {changes} (name, time, id, edge, change, new_time, new_id, receipt, removed, content, changed_by, reason)
	VALUES (TG_ARGV[0], OLD.time, OLD.id, OLD.edge, CASE WHEN TG_OP = 'DELETE' OR moved THEN 'deleted' ELSE 'corrected' END,
		CASE WHEN moved THEN NEW.time END, CASE WHEN moved THEN NEW.id END,
		` + fingerprintOf("OLD") + `, fields, ` + contentOf("OLD", "fields") + `, session_user, why);
	RETURN NEW;
END`

var oneLine = strings.NewReplacer("\n", " ", "\t", "")

func (t *Table) function() string { return t.qualify(recordFunction) + "()" }

func (t *Table) createChanges() []string {
	return []string{
		t.expand("CREATE TABLE IF NOT EXISTS {changes}") + changesShape.shortDefinition(),
		t.expand("CREATE INDEX IF NOT EXISTS petiole_changes_row ON {changes} (name, time, id)"),
		t.expand("CREATE INDEX IF NOT EXISTS petiole_changes_receipt ON {changes} (receipt) WHERE receipt IS NOT NULL"),
		t.expand("ALTER TABLE {changes} REPLICA IDENTITY FULL"), // in a publication, it would refuse updates and deletions
	}
}

// createFunction gives the function its owner's rights. So a clerk needs no grant, and cannot remove a record.
func (t *Table) createFunction() []string {
	body := t.expand(oneLine.Replace(recordChange))
	quote := "$$"
	for strings.Contains(body, quote) { // the schema's name may have it
		quote = "$q" + quote[1:]
	}
	const traits = " RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS "
	return []string{
		"CREATE OR REPLACE FUNCTION " + t.function() + traits + quote + body + " " + quote,
		"REVOKE ALL ON FUNCTION " + t.function() + " FROM PUBLIC",
	}
}

// createTriggers records an UPDATE before it happens, because one that moves a row to another partition fires no
// trigger after it.
func (t *Table) createTriggers() []string {
	const (
		onUpdate = " BEFORE UPDATE OF time, id, edge, subject, data, raw, headers ON {table} FOR EACH ROW"
		onDelete = " AFTER DELETE ON {table} FOR EACH ROW WHEN (current_setting('petiole.reason', true) <> '')"
	)
	execute := " EXECUTE FUNCTION " + t.qualify(recordFunction) + "(" + quoteName(t.options.Table) + ")"
	return []string{
		"CREATE OR REPLACE TRIGGER " + updateTrigger + t.expand(onUpdate) + execute,
		"CREATE OR REPLACE TRIGGER " + deleteTrigger + t.expand(onDelete) + execute,
	}
}
