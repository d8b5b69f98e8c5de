package postgres

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"petiole/hub/sinks/sink"
	"petiole/internal/fleet"
)

// This file finds the messages that a record names, so that no commit undoes a change.

// namedKeys selects the records of the table $1 that have one of the keys ($2, $3). Their times lie between $4 and $5.
const namedKeys = `
FROM {changes} WHERE name = $1 AND time BETWEEN $4 AND $5 AND (time, id) IN (SELECT unnest($2::timestamptz[]), unnest($3::uuid[]))`

// These find the messages that a record may name, so that the server need not parse the payloads of the others.
var (
	findNamedKeys    = `SELECT uuid_send(id) ` + namedKeys
	findFingerprints = recordedFingerprints("$1")
)

// recordedFingerprints selects those of the fingerprints in a parameter that a record has. The subquery spares the planner a look at each.
func recordedFingerprints(param string) string {
	return `SELECT receipt FROM {changes} WHERE receipt = ANY((SELECT ` + param + `::bytea[])::bytea[])`
}

// refuseNamed fails a commit that has written a row whose key a record names. That happens if someone deletes the
// row after the search, or commits the deletion only then. Only a later statement of the transaction can see that.
const (
	refuseNamed = `SELECT ('` + overtaken + ` ' || name)::int ` + namedKeys
	overtaken   = "a row has just changed, so the sink tries again to write into"
)

// recallMessages returns a [recollection] for each message that a record of the table $10 names. The messages are
// as in [insertRows]. It compares their fingerprints where $9 is true, and ignores the edge if $11 is.
// Their exact bytes $8 count too, because the table may have refused a payload as JSON.
// The trail follows a row from key to key. IS TRUE keeps the server from choosing the wrong index.
var recallMessages = `
SELECT coalesce(json_agg(json_build_object('index', m.n - 1, 'own', c.own, 'copy', c.copy, 'deleted', c.deleted, 'erased', c.erased,
	'row', EXISTS (SELECT FROM {table} r WHERE r.time = m.time AND r.id = m.id), 'explained', c.explained)), '[]')
FROM unnest($1::timestamptz[], $2::uuid[], $3::text[], $4::text[], $5::jsonb[], $6::bytea[], $7::jsonb[], $8::bytea[], $9::boolean[])
	WITH ORDINALITY m(time, id, edge, subject, data, raw, headers, payload, compared, n),
LATERAL (
	WITH RECURSIVE found AS (
		SELECT change <> 'copy' AS own, true AS same, c.* FROM {changes} c WHERE name = $10 AND time = m.time AND id = m.id
		UNION ALL
		SELECT false, content IN (` + contentOf("m", "removed") + `, sha256(m.payload)), c.* FROM {changes} c
		WHERE m.compared AND receipt = ` + fingerprintOf("m") + `
			AND (name = $10 AND ($11 OR edge IS NOT DISTINCT FROM m.edge) AND (time, id) <> (m.time, m.id)) IS TRUE
	), trail AS (
		SELECT time, id FROM found WHERE same
		UNION SELECT new_time, new_id FROM trail k JOIN {changes} c ON (name, c.time, c.id) = ($10, k.time, k.id) WHERE new_id IS NOT NULL)
	SELECT bool_or(own) AS own, bool_or(same AND NOT own) AS copy, bool_or(own AND change = 'deleted') AS deleted,
		bool_or(same AND erased_at IS NOT NULL) AS erased,
		(SELECT true FROM trail k WHERE (SELECT true FROM {table} r WHERE r.time = k.time AND r.id = k.id LIMIT 1)
			OR (SELECT true FROM {changes} c WHERE (name, c.time, c.id) = ($10, k.time, k.id) AND change <> 'corrected' AND new_id IS NULL LIMIT 1)
			LIMIT 1) AS explained
	FROM found HAVING count(*) > 0) c`

// recollection is what the records say about one message.
type recollection struct {
	Index uint // of the message

	Own       bool // its own row was changed
	Copy      bool // it equals a changed row as that was before
	Deleted   bool // its own row was deleted, or got another key
	Erased    bool
	Row       bool // a row has its key
	Explained bool // the changed row exists under some key, or was deleted with a reason
}

// skipped reports whether a commit must leave the message out.
func (c *recollection) skipped() bool { return c.Own || c.Copy }

// vanished reports whether the message's row was changed, and then lost without a record.
func (c *recollection) vanished() bool { return c.skipped() && !c.Row && !c.Explained }

// doubles reports whether the message gets a row although a changed row has its Nats-Msg-Id.
func (c *recollection) doubles() bool { return !c.skipped() && !c.Row }

// withoutRecorded returns the rows that no record names, and adds to findings what needs a person. It must follow the search
// for duplicates, which gives the suspects: then one of the two sees a row that is edited meanwhile. After an error it returns all rows.
func (t *Table) withoutRecorded(ctx context.Context, rows []sink.Row, suspects seqSet, findings *sink.Recalled) ([]sink.Row, error) {
	if !t.hasRecords || len(rows) == 0 {
		return rows, nil
	}
	if err := t.loadHorizon(ctx); err != nil {
		return rows, err
	}
	found, err := t.recall(ctx, rows, suspects.has)
	if len(found) == 0 {
		return rows, err
	}
	skipped := seqSet{}
	findings.Doubles = nil // an earlier attempt has found them too
	for _, c := range found {
		seq := rows[c.Index].Seq
		skipped[seq] = c.skipped()
		if c.vanished() {
			findings.Vanished = append(findings.Vanished, seq)
		}
		if c.doubles() {
			findings.Doubles = append(findings.Doubles, seq)
		}
	}
	return skipped.removedFrom(rows), nil
}

// markRecorded adds what the records say to the results of a lookup, which already have the duplicates.
func (t *Table) markRecorded(ctx context.Context, rows []sink.Row, presences []sink.Presence) error {
	if reads, err := t.readsRecords(ctx); !reads {
		return err
	}
	t.horizon = horizon{} // a count may go on to record rows that the table has lost
	found, err := t.recall(ctx, rows, t.deduplicates)
	for _, c := range found {
		p := &presences[c.Index]
		p.Erased = c.Erased && (c.Own || !c.Row) // a copy with a row of its own stays
		switch {
		case p.Row, !c.skipped():
		case c.Deleted && c.Explained:
			p.Deleted, p.Duplicate = true, false
		case c.vanished():
			p.Vanished = !p.Duplicate
		default:
			p.Duplicate = true
		}
	}
	return err
}

// recall returns what the records say about those of the rows whose key or fingerprint they have.
// It looks for the fingerprints of only those rows that byFingerprint selects.
func (t *Table) recall(ctx context.Context, rows []sink.Row, byFingerprint func(*sink.Row) bool) ([]recollection, error) {
	indexes, err := t.suspects(ctx, rows, byFingerprint)
	if len(indexes) == 0 {
		return nil, err
	}
	suspects := make([]sink.Row, len(indexes))
	var payloads, compared array
	payloads.reset(byteaOID, len(indexes))
	compared.reset(booleanOID, len(indexes))
	for i, index := range indexes {
		suspects[i] = rows[index]
		payloads.addBytes(suspects[i].Payload)
		compared.addBoolean(t.deduplicates(&suspects[i]))
	}
	const upToHeaders = 7
	params := append(t.arrays.encode(suspects, nil, jsonbOID)[:upToHeaders], payloads, compared)
	formats := append(slices.Repeat([]int16{binaryFormat}, len(params)), textFormat, textFormat)
	params = append(params, textParams(t.options.Table, strconv.FormatBool(t.options.AcrossEdges))...)
	result, err := t.readCommitted(ctx, t.expand(recallMessages), params, formats, byIndex...)
	if err != nil {
		return nil, withoutData(err)
	}
	var found []recollection
	if _, err := decode(result, &found); err != nil {
		return nil, err
	}
	for i, c := range found {
		if c.Index >= uint(len(indexes)) {
			return nil, errors.New("the server's list of changed rows is unreadable; see the database's log")
		}
		found[i].Index = indexes[c.Index]
	}
	return found, nil
}

// suspects returns the indexes of the rows that a record may name.
func (t *Table) suspects(ctx context.Context, rows []sink.Row, byFingerprint func(*sink.Row) bool) (indexes []uint, _ error) {
	fingerprints := fingerprintsOf(selected(rows, byFingerprint))
	ids, err := t.readSet(ctx, findNamedKeys, t.keyParams(rows))
	if err != nil {
		return nil, err
	}
	known, err := t.readSet(ctx, findFingerprints, fingerprints.params())
	if err != nil {
		return nil, err
	}
	for i := range rows {
		digest, compared := fingerprints[&rows[i]]
		unsure := compared && digest == nil
		if unsure || ids[string(rows[i].ID[:])] || known[string(digest)] {
			indexes = append(indexes, uint(i))
		}
	}
	return indexes, nil
}

// readSet returns the values of a binary query with one column. Without parameters there is nothing to ask.
func (t *Table) readSet(ctx context.Context, sql string, params [][]byte) (map[string]bool, error) {
	if params == nil {
		return nil, nil
	}
	formats := []int16{binaryFormat}
	result := t.conn.ExecParams(ctx, t.expand(sql), params, nil, formats, formats).Read()
	set := map[string]bool{}
	for _, columns := range result.Rows {
		set[string(slices.Concat(columns...))] = true
	}
	return set, result.Err
}

// fingerprint computes [fingerprintOf], which saves the server the work. It returns nil if the header has several values,
// because only the server knows how it prints their list.
func fingerprint(r *sink.Row) []byte {
	var headers map[string]any
	_ = json.Unmarshal(r.Headers, &headers) // they are an object
	id, single := headers["Nats-Msg-Id"].(string)
	if !single {
		return nil
	}
	digest := sink.Fingerprint(r.Subject, id)
	return digest[:]
}

// fingerprints has the [fingerprint] of some rows.
type fingerprints map[*sink.Row][]byte

func fingerprintsOf(rows []*sink.Row) fingerprints {
	all := make(fingerprints, len(rows))
	for _, r := range rows {
		all[r] = fingerprint(r)
	}
	return all
}

// sorted returns the rows in the order of their fingerprints, and these as a parameter. The server sorts them too,
// and is then done at once.
func (all fingerprints) sorted() (rows []*sink.Row, param []byte) {
	byFingerprint := func(a, b *sink.Row) int { return bytes.Compare(all[a], all[b]) }
	rows = slices.SortedFunc(maps.Keys(all), byFingerprint)
	var list array
	list.reset(byteaOID, len(rows))
	for _, r := range rows {
		if all[r] == nil {
			list.addNull()
		} else {
			list.addBytes(all[r])
		}
	}
	return rows, list
}

// params returns the parameter of [findFingerprints], or nil if there is nothing to ask.
func (all fingerprints) params() [][]byte {
	if len(all) == 0 {
		return nil
	}
	_, list := all.sorted()
	return [][]byte{list}
}

// keyParams returns the parameters of [namedKeys] for the rows within the horizon, or nil if there are none.
func (t *Table) keyParams(rows []sink.Row) [][]byte {
	old := selected(rows, t.horizon.mayHaveHadRow)
	if len(old) == 0 {
		return nil
	}
	var times, ids array
	times.reset(timestamptzOID, len(old))
	ids.reset(uuidOID, len(old))
	first, last := old[0].Time, old[0].Time
	for _, r := range old {
		times.addTime(r.Time)
		ids.addBytes(r.ID[:])
		first, last = fleet.Earlier(first, r.Time), fleet.Later(last, r.Time)
	}
	bound := func(at time.Time) []byte { return binary.BigEndian.AppendUint64(nil, timestamp(at)) }
	return [][]byte{[]byte(t.options.Table), times, ids, bound(first), bound(last)}
}

// guards returns the statements that must follow the insertion of rows, in its transaction.
func (t *Table) guards(rows []sink.Row) []statement {
	if !t.hasRecords {
		return nil
	}
	params := t.keyParams(rows)
	if params == nil {
		return nil
	}
	return []statement{{t.expand(refuseNamed), params, []int16{binaryFormat}}}
}

// wasOvertaken reports whether err comes from [refuseNamed].
func wasOvertaken(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && strings.Contains(e.Message, overtaken)
}
