package postgres

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"petiole/hub/sinks/sink"
)

// This file finds the duplicates that a table skips. The search precedes the commit, whose token
// proves that no writer has added rows in between.

// The expressions of the index. Tables have them, so they must never change. Each has a bounded size.
// A till's IDs usually ascend, so the ID's beginning keeps new entries on few pages.
const (
	messageID  = `(headers->>'Nats-Msg-Id')`
	hasID      = messageID + ` <> ''`
	subjectKey = `hashtext(subject COLLATE "C")`
	idKey      = `left(` + messageID + `, 64) COLLATE "C"`
	contentKey = `(hashtext` + messageID + ` # coalesce(hashtext(encode(raw, 'hex')), jsonb_hash(data)))`
	edgeKey    = `hashtext(coalesce(edge, '') COLLATE "C")`
)

// byIndex makes the server probe the index for each message, whatever its statistics say.
var byIndex = []string{"SET LOCAL enable_seqscan = off", "SET LOCAL enable_bitmapscan = off", "SET LOCAL jit = off"}

// sameID begins a search for rows that may have the subject and the ID of the message m.
const sameID = `SELECT true FROM {table} r WHERE ` + hasID + ` AND ` + subjectKey + ` = m.subject_key AND ` + idKey + ` = m.id_key`

// findSuspects returns the sequences $1 of the messages that may share the subject $2 and the ID in the headers $3 with
// a row, or with each other. Few do, so the server parses most payloads only once. Without the index $4 it returns nothing.
const findSuspects = `
SELECT to_json(ARRAY(
	SELECT seq FROM (
		SELECT *, ` + subjectKey + ` AS subject_key, ` + idKey + ` AS id_key, count(*) OVER (PARTITION BY ` + subjectKey + `, ` + idKey + `) AS copies
		FROM (SELECT unnest($1::bigint[]) AS seq, unnest($2::text[]) AS subject, unnest($3::jsonb[]) AS headers) batch WHERE ` + hasID + `) m
	WHERE copies > 1 OR (` + sameID + ` LIMIT 1) ORDER BY seq))
WHERE to_regclass($4) IS NOT NULL`

// findSuspectsAndRecorded also returns the messages whose fingerprints $5 a record has, or that have none.
// A statement of its own would cost a small commit twice as much.
var findSuspectsAndRecorded = strings.NewReplacer(
	"AS headers", "AS headers, unnest($5::bytea[]) AS receipt",
	"copies > 1", "copies > 1 OR m.receipt IS NULL OR m.receipt IN ("+recordedFingerprints("$5")+")",
).Replace(findSuspects)

// findDuplicates is like findSuspects, but also compares the edges $5 and the payloads, and spares the first of equal
// messages. A row has either the JSON $6 or the bytes $7, so it looks for both. A message whose own row still has
// the key ($9, $8) is left to [commitBatch], which may need it as the newest row.
// IS TRUE keeps the server from choosing a user's index.
const findDuplicates = `
SELECT to_json(ARRAY(
	SELECT DISTINCT seq FROM (
		SELECT *, ` + subjectKey + ` AS subject_key, ` + idKey + ` AS id_key, ` + contentKey + ` AS content_key, ` + edgeKey + ` AS edge_key,
			` + messageID + ` AS message_id, min(seq) OVER (PARTITION BY edge, subject, ` + messageID + `, data, raw) AS first
		FROM unnest($1::bigint[], $2::text[], $3::jsonb[], $5::text[], $6::jsonb[], $7::bytea[], $8::uuid[], $9::timestamptz[])
				batch(seq, subject, headers, edge, parsed, bytes, id, time),
			LATERAL (VALUES (parsed, NULL::bytea), (NULL, bytes)) payload(data, raw)
		WHERE data IS NOT NULL OR raw IS NOT NULL) m
	WHERE seq > first OR (` + sameID + ` AND ` + contentKey + ` = m.content_key` + sameEdge + `
		AND ((r.time, r.id) <> (m.time, m.id) AND subject = m.subject AND ` + messageID + ` = m.message_id AND (raw = m.raw OR raw IS NULL AND data = m.data)) IS TRUE LIMIT 1)
	ORDER BY seq))
WHERE to_regclass($4) IS NOT NULL`

const sameEdge = ` AND ` + edgeKey + ` = m.edge_key AND (coalesce(edge, '') = m.edge) IS TRUE`

var acrossEdges = strings.NewReplacer(sameEdge, "", "BY edge,", "BY")

// What a search compares a message with.
var (
	withRowsAndBatch = findDuplicates
	withRows         = strings.Replace(findDuplicates, "seq > first OR ", "", 1)
)

var errIndexGone = errors.New("the index for deduplicate is gone, so the sink creates it again")

// withoutDuplicates returns the rows that the table should get. After an error it returns all. It does not modify rows.
// Only the suspects may share their subject and ID with a row or a record.
func (t *Table) withoutDuplicates(ctx context.Context, rows []sink.Row) (_ []sink.Row, suspects seqSet, _ error) {
	found, err := t.suspectsOfCommit(ctx, selected(rows, t.deduplicates))
	if len(found) == 0 {
		return rows, nil, err
	}
	suspects = seqsOf(found)
	if found, err = t.duplicatesAmong(ctx, found, withRowsAndBatch); err != nil {
		return rows, nil, err
	}
	return seqsOf(found).removedFrom(rows), suspects, nil
}

// suspectsOfCommit reduces rows to those that may share their subject and ID with a row, a record or each other.
func (t *Table) suspectsOfCommit(ctx context.Context, rows []*sink.Row) ([]*sink.Row, error) {
	reads, err := t.readsRecords(ctx)
	switch {
	case err != nil:
		return nil, err
	case reads:
		sorted, list := fingerprintsOf(rows).sorted()
		return t.search(ctx, findSuspectsAndRecorded, sorted, list)
	}
	return t.search(ctx, findSuspects, rows)
}

// selected returns the rows for which keep is true.
func selected(rows []sink.Row, keep func(*sink.Row) bool) (found []*sink.Row) {
	for i := range rows {
		if keep(&rows[i]) {
			found = append(found, &rows[i])
		}
	}
	return found
}

// seqSet is a set of messages, by their sequences.
type seqSet map[uint64]bool

func seqsOf(rows []*sink.Row) seqSet {
	set := seqSet{}
	for _, r := range rows {
		set[r.Seq] = true
	}
	return set
}

func (s seqSet) has(r *sink.Row) bool { return s[r.Seq] }

// removedFrom returns the rows outside the set. It does not modify rows.
func (s seqSet) removedFrom(rows []sink.Row) []sink.Row {
	if len(s) == 0 {
		return rows
	}
	return slices.DeleteFunc(slices.Clone(rows), func(r sink.Row) bool { return s[r.Seq] })
}

// deduplicates reports whether the table skips r if it has an equal row. Two unknown edges may be two shops, and a
// repeat is better than a dropped sale.
func (t *Table) deduplicates(r *sink.Row) bool {
	if t.index.name == "" || r.ReusesIDs && t.ExemptsReusers() {
		return false
	}
	return bytes.Contains(r.Headers, []byte(`"Nats-Msg-Id"`)) && (!r.UnknownEdge || t.options.AcrossEdges)
}

// duplicatesAmong reduces rows, which are suspects, to those that a form of [findDuplicates] selects.
func (t *Table) duplicatesAmong(ctx context.Context, rows []*sink.Row, statement string) ([]*sink.Row, error) {
	if t.options.AcrossEdges {
		statement = acrossEdges.Replace(statement)
	}
	return t.search(ctx, statement, rows, t.arrays.encodeContents(rows, t.refused)...)
}

// search reduces rows to those that a statement selects. more has its parameters from $5 on.
func (t *Table) search(ctx context.Context, sql string, rows []*sink.Row, more ...[]byte) ([]*sink.Row, error) {
	if len(rows) == 0 {
		return nil, nil
	}
	params := slices.Concat(t.arrays.encodeIDs(rows), textParams(t.qualify(t.index.name)), more)
	result, err := t.after(ctx, byIndex, len(rows) <= fewRows, statement{t.expand(sql), params, []int16{binaryFormat}}) // text is the same in both formats
	if err != nil {
		return nil, withoutData(err)
	}
	var seqs []uint64
	if found, err := decode(result, &seqs); !found {
		return nil, cmp.Or(err, errIndexGone)
	}
	return slices.DeleteFunc(rows, func(r *sink.Row) bool {
		_, selected := slices.BinarySearch(seqs, r.Seq)
		return !selected
	}), nil
}
