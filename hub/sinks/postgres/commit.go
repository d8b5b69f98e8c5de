package postgres

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"petiole/hub/sinks/sink"
)

// failedTransaction is the status of a connection that needs a ROLLBACK.
const failedTransaction = 'E'

// Commit implements [sink.Destination].
func (t *Table) Commit(ctx context.Context, b *sink.Batch) (p sink.Position, err error) {
	defer t.finish(&err)
	if t.conn == nil {
		return p, sink.ErrConflict // the writer must open the table again
	}
	defer func() { t.resize(len(b.Rows), err) }()
	defer clear(t.refused)
	large, sql := len(b.Rows) >= largeBatch, commitBatch
	if large && t.draining {
		sql = commitNewRows
	}
	rows := b.Rows
	var recalled sink.Recalled
	attempt := func(sql string) (err error) {
		if rows, err = t.withoutRenamed(ctx, rows, &recalled); err != nil {
			return err
		}
		var suspects seqSet
		if rows, suspects, err = t.withoutDuplicates(ctx, rows); err != nil {
			return err
		}
		if rows, err = t.withoutRecorded(ctx, rows, suspects, &recalled); err != nil {
			return err
		}
		p, err = t.commit(ctx, sql, b, rows, recalled)
		return err
	}
	err = t.reconnecting(ctx, func() error { return attempt(sql) }) // the token keeps a second attempt from storing b twice
	if sql == commitNewRows && hasState(err, uniqueViolation) {
		err = attempt(commitBatch)
	}
	// Each search moves the refused rows to their next form. The last finds a row that fails in all.
	for search := plainForm; search <= wrappedForm && len(rows) > 0 && blamesRow(err); search++ {
		if err := t.findRefused(ctx, rows, err); err != nil {
			return p, err
		}
		err = attempt(commitBatch)
	}
	if len(b.Rows) > 0 && blamesRow(err) {
		err = fmt.Errorf("the table refuses messages %d to %d together, so all later ones wait: %w", b.Rows[0].Seq, b.Rows[len(b.Rows)-1].Seq, err)
	}
	skipped := uint64(len(b.Rows) - len(rows))
	allNew := p.Repeated == b.Position.Repeated+skipped
	t.draining = err == nil && large && allNew
	return p, err
}

// resize halves the next batch if fewer rows might have succeeded. So a backlog passes a time limit, and
// the sink advances to the very row that a constraint refuses.
func (t *Table) resize(rows int, err error) {
	switch {
	case rows == 0:
	case blamesRow(err) || timedOut(err):
		t.maxRows, t.streak = max(rows/2, 1), 0
	case err == nil && t.streak < growAfter:
		t.streak++
	case err == nil:
		t.maxRows, t.streak = min(2*t.maxRows, batchRows), 0
	}
}

// withRefusals returns b with these rows, and an event if the server has refused some. Only the first
// of each hour is stored. The position counts the others.
func (t *Table) withRefusals(b sink.Batch, rows []sink.Row) *sink.Batch {
	b.Rows = rows
	e := sink.Event{Time: b.Position.Time, Kind: sink.Refused}
	wrapped := false
	for i := range b.Rows {
		if r := &b.Rows[i]; t.refused[r.ID] != plainForm {
			e.First, e.Last = cmp.Or(e.First, r.Seq), r.Seq
			e.Count++
			wrapped = wrapped || t.refused[r.ID] == wrappedForm
		}
	}
	if e.Count > 0 {
		e.Text = t.refusalText(&e, wrapped)
		hour := e.Time.Truncate(time.Hour)
		again := slices.ContainsFunc(b.Position.State.Latest, func(old sink.Event) bool {
			return old.Kind == sink.Refused && old.Time.Truncate(time.Hour).Equal(hour)
		})
		b.Report(e)
		if again {
			b.Events = b.Events[:len(b.Events)-1]
		}
	}
	return &b
}

// refusalText describes an event of the kind [sink.Refused]. wrapped says that a row has [wrappedForm].
func (t *Table) refusalText(e *sink.Event, wrapped bool) string {
	where := "the payload is in the column `raw`, where queries of `data` miss it"
	if wrapped {
		where += ", and the full edge, subject and headers are under Petiole-* in `headers`"
	}
	return fmt.Sprintf("table %s refused a value in %s: %s; nothing is lost, but %s; "+
		"find the rows by `seq`, and correct their publisher, or the table's generated column, index or trigger", t.options.Table, e.Messages(), inPlainWords(t.refusal), where)
}

// commit stores batch, but only these of its rows. The others count as repeats.
func (t *Table) commit(ctx context.Context, sql string, batch *sink.Batch, rows []sink.Row, recalled sink.Recalled) (sink.Position, error) {
	b := t.withRefusals(*batch, rows) // a copy, because this attempt may fail
	b.Recall(recalled)
	p := b.Position
	p.Token = rand.Text()
	state, err1 := json.Marshal(p.State)
	events, err2 := json.Marshal(append([]sink.Event{}, b.Events...)) // never null
	if err := errors.Join(err1, err2); err != nil {
		return sink.Position{}, err
	}
	reportsMissing := slices.ContainsFunc(b.Events, func(e sink.Event) bool { return e.Kind == sink.Missing })
	arrays := t.arrays.encode(b.Rows, t.refused, jsonbOID)
	params := slices.Concat(arrays, textParams(
		t.options.Table, b.Position.Token, string(events), strconv.FormatBool(reportsMissing),
		p.Token, p.Account, p.Stream, strconv.FormatUint(p.Sequence, 10), p.Time.UTC().Format(time.RFC3339Nano),
		strconv.FormatUint(p.Missed, 10), string(state),
	))
	newest, exports := t.optionalParams(&p)
	count := []byte(strconv.Itoa(len(batch.Rows)))
	refill := []byte(strconv.FormatBool(b.Refill))
	params = append(params, newest, exports, count, refill)
	formats := make([]int16, len(params))
	for i := range arrays {
		formats[i] = binaryFormat
	}
	write := statement{t.expand(sql), params, formats}
	results, err := t.transact(ctx, len(b.Rows) <= fewRows, append([]statement{write}, t.guards(b.Rows)...))
	if wasOvertaken(err) {
		return sink.Position{}, sink.ErrConflict
	}
	if err != nil && len(b.Rows) > 0 {
		err = withoutData(err)
	}
	if err != nil {
		return sink.Position{}, err
	}
	var stored struct {
		sink.Counts
		newestRow
	}
	if found, err := decode(results[0], &stored); !found {
		return sink.Position{}, cmp.Or(err, sink.ErrConflict)
	}
	p.Counts, t.newest = sink.Counts{Written: stored.Written, Raw: stored.Raw, Repeated: stored.Repeated, Missed: p.Missed}, stored.newestRow
	batch.Events, t.exports = b.Events, p.Exports
	t.horizon.advance(batch.Rows)
	return p, nil
}

// optionalParams returns the time of the newest row if there is one, and p's exports if they have changed. nil is NULL.
func (t *Table) optionalParams(p *sink.Position) (newest, exports []byte) {
	if !bytes.Equal(p.Exports, t.exports) {
		exports = p.Exports
	}
	if t.newest.NewestTime != "" {
		newest = []byte(t.newest.NewestTime)
	}
	return newest, exports
}

// statement is SQL with its parameters.
type statement struct {
	sql     string
	params  [][]byte
	formats []int16
}

// readCommitted runs a statement in a transaction of its own, after some settings.
func (t *Table) readCommitted(ctx context.Context, sql string, params [][]byte, formats []int16, settings ...string) (*pgconn.Result, error) {
	return t.after(ctx, settings, false, statement{sql, params, formats})
}

// after is like readCommitted. prepare is as in transact.
func (t *Table) after(ctx context.Context, settings []string, prepare bool, s statement) (*pgconn.Result, error) {
	var all []statement
	for _, set := range settings {
		all = append(all, statement{sql: set})
	}
	results, err := t.transact(ctx, prepare, append(all, s))
	if err != nil {
		return nil, err
	}
	return results[len(settings)], nil
}

// transact runs statements in one transaction, and returns their results. At a stricter level of isolation, sinks
// that share the table of positions would fail each other. The statements travel together, so no lock
// waits for this node. With prepare, the server keeps their plans for the next time.
func (t *Table) transact(ctx context.Context, prepare bool, statements []statement) (_ []*pgconn.Result, err error) {
	var batch pgconn.Batch
	batch.ExecParams("BEGIN ISOLATION LEVEL READ COMMITTED", nil, nil, nil, nil)
	for _, s := range statements {
		var name string
		if prepare {
			if name, err = t.prepared.name(ctx, t.conn, s.sql); err != nil {
				return nil, err
			}
		}
		if name != "" {
			batch.ExecPrepared(name, s.params, s.formats, nil)
		} else {
			batch.ExecParams(s.sql, s.params, nil, s.formats, nil)
		}
	}
	batch.ExecParams("COMMIT", nil, nil, nil, nil)
	results, err := t.conn.ExecBatch(ctx, &batch).ReadAll()
	switch {
	case err != nil && t.conn.TxStatus() == failedTransaction:
		_ = t.conn.Exec(ctx, "ROLLBACK").Close() // if it fails, so does the next statement
		return nil, err
	case err != nil:
		return nil, err
	case len(results) != 2+len(statements):
		return nil, errors.New("the server's answer is incomplete; see the database's log")
	}
	return results[1 : 1+len(statements)], nil
}

// findRefused gives the rows that the server refuses their next form. It fails at a row that no form
// helps. cause is why the commit has failed.
func (t *Table) findRefused(ctx context.Context, rows []sink.Row, cause error) error {
	failures, err := t.try(ctx, rows)
	if err != nil {
		return withoutData(err)
	}
	tried := maps.Clone(t.refused) // two rows may have one ID
	for _, f := range failures {
		r, err := &rows[f.Row], cause
		if !hasState(cause, f.Code) {
			err = &pgconn.PgError{Severity: "ERROR", Code: f.Code, Message: hiddenText(f.Code)}
		}
		switch {
		case blamesValue(err) && tried[r.ID] != wrappedForm:
			t.refused[r.ID], t.refusal = tried[r.ID].next(r), err
		case !hasState(cause, f.Code) && !maps.Equal(t.refused, tried):
			return nil // the next commit fails at this row, with the server's own error
		case !blamesRow(err):
			return err
		default:
			return &sink.RowError{Seq: r.Seq, Err: fmt.Errorf("the table refuses message %d: %w", r.Seq, err)}
		}
	}
	return nil
}

// failure is an element of the result of [tryRows].
type failure struct {
	Row  uint // its index
	Code string
}

// try inserts rows one by one, and rolls back, so the batch stays one commit. The statements travel
// together, so no lock waits for this node.
func (t *Table) try(ctx context.Context, rows []sink.Row) (failures []failure, _ error) {
	params := append(t.arrays.encode(rows, t.refused, textOID), []byte(t.expand(insertRow)))
	var batch pgconn.Batch
	batch.ExecParams("BEGIN", nil, nil, nil, nil)
	batch.ExecParams(declareRows, params, nil, []int16{binaryFormat}, nil) // text is the same in both formats
	for _, sql := range []string{"SET CONSTRAINTS ALL IMMEDIATE", tryRows, "FETCH ALL FROM petiole_failures", "ROLLBACK"} {
		batch.ExecParams(sql, nil, nil, nil, nil)
	}
	results, err := t.conn.ExecBatch(ctx, &batch).ReadAll()
	if err != nil {
		return nil, err
	}
	for _, result := range results {
		for _, columns := range result.Rows {
			var f failure
			if len(columns) != 1 || json.Unmarshal(columns[0], &f) != nil || f.Row >= uint(len(rows)) {
				return nil, errors.New("the server's list of refused rows is unreadable; see the database's log")
			}
			failures = append(failures, f)
		}
	}
	return failures, nil
}
