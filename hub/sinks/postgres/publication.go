package postgres

import (
	"context"

	"petiole/hub/sinks/sink"
)

// A subscriber of logical replication stops at the first change to a table that it lacks. So an upgrade must not
// add a table to a publication.

// findUpgrade returns a row if a release without periods has written a position, which then has no digest or $1.
const findUpgrade = `SELECT 'true'::json FROM {positions} WHERE stream <> '' AND coalesce(state->'periods'->>'digest', $1) = $1 LIMIT 1`

// describePublications finds a publication of all tables. Servers before PostgreSQL 15 cannot publish a schema.
const describePublications = `
SELECT json_build_object(
	'publication', (SELECT min(pubname::text) FROM pg_publication WHERE puballtables),
	'schemas', to_regclass('pg_catalog.pg_publication_namespace') IS NOT NULL)`

const findSchemaPublication = `
SELECT to_json(pubname) FROM pg_publication p
	JOIN pg_publication_namespace ON pnpubid = p.oid JOIN pg_namespace n ON n.oid = pnnspid
WHERE nspname = $1 ORDER BY pubname LIMIT 1`

// unpreparedPublication returns a publication whose subscribers may have all tables but that of the periods, or "".
func (t *Table) unpreparedPublication(ctx context.Context) (string, error) {
	upgraded, err := t.query(ctx, new(bool), t.expand(findUpgrade), sink.OldPosition)
	if !upgraded {
		return "", err
	}
	return t.publication(ctx)
}

// publication returns a publication that would include a new table of the sink's schema, or "".
func (t *Table) publication(ctx context.Context) (string, error) {
	var found struct {
		Schemas     bool
		Publication string
	}
	_, err := t.query(ctx, &found, describePublications)
	if found.Publication == "" && found.Schemas {
		_, err = t.query(ctx, &found.Publication, findSchemaPublication, t.schema)
	}
	return found.Publication, err
}
