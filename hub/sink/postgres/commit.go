package postgres

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"petiole/hub/sink"
)

// Commit implements [sink.Destination].
func (t *Table) Commit(ctx context.Context, b *sink.Batch) (p sink.Position, err error) {
	defer t.finish(&err)
	if t.conn == nil {
		return p, sink.ErrConflict // the writer must open the table again
	}
	defer func() { t.resize(len(b.Rows), err) }()
	large, statement := len(b.Rows) >= largeBatch, commitBatch
	if large && t.draining {
		statement = commitNewRows
	}
	p, err = t.commit(ctx, statement, b)
	if statement == commitNewRows && hasState(err, uniqueViolation) {
		p, err = t.commit(ctx, commitBatch, b)
	}
	if len(b.Rows) > 0 && blamesRow(err) {
		if err := t.findRefused(ctx, b.Rows); err != nil {
			return p, err
		}
		p, err = t.commit(ctx, commitBatch, b)
		if blamesRow(err) {
			err = fmt.Errorf("the table refuses messages %d to %d together: %w", b.Rows[0].Seq, b.Rows[len(b.Rows)-1].Seq, err)
		}
	}
	t.draining = err == nil && large && p.Repeated == b.Position.Repeated
	if err == nil {
		clear(t.refused)
	}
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

// withRefusals returns b, with an event if the server has refused some of its payloads.
func (t *Table) withRefusals(b sink.Batch) *sink.Batch {
	e := sink.Event{Time: b.Position.Time, Kind: sink.Refused}
	for i := range b.Rows {
		if r := &b.Rows[i]; t.refused[r.ID] {
			e.First, e.Last, e.Count = cmp.Or(e.First, r.Seq), r.Seq, e.Count+1
		}
	}
	if e.Count > 0 {
		e.Text = fmt.Sprintf("%d of the messages %d to %d are in raw, because the table refused their data: %.*s; check its generated columns, indexes and triggers",
			e.Count, e.First, e.Last, maxCause, t.refusal)
		b.Report(e)
	}
	return &b
}

func (t *Table) commit(ctx context.Context, statement string, b *sink.Batch) (sink.Position, error) {
	b = t.withRefusals(*b)
	p := b.Position
	p.Token = rand.Text()
	state, err1 := json.Marshal(p.State)
	events, err2 := json.Marshal(append([]sink.Event{}, b.Events...)) // never null
	if err := errors.Join(err1, err2); err != nil {
		return sink.Position{}, err
	}
	reportsMissing := slices.ContainsFunc(b.Events, func(e sink.Event) bool { return e.Kind == sink.Missing })
	arrays := t.arrays.encode(b.Rows, t.refused)
	params := slices.Concat(arrays, textParams(
		t.options.Table, b.Position.Token, string(events), strconv.FormatBool(reportsMissing),
		p.Token, p.Account, p.Stream, strconv.FormatUint(p.Sequence, 10), p.Time.UTC().Format(time.RFC3339Nano),
		strconv.FormatUint(p.Missed, 10), string(state),
	))
	formats := make([]int16, len(params))
	for i := range arrays {
		formats[i] = binaryFormat
	}
	found, err := decode(t.conn.ExecParams(ctx, t.expand(statement), params, nil, formats, nil), &p.Counts)
	if err != nil {
		return sink.Position{}, err
	}
	if !found {
		return sink.Position{}, sink.ErrConflict
	}
	return p, nil
}

// findRefused halves rows until it has found each one whose data the server refuses. It fails at a row
// that the server does not take raw either. It stores nothing, so the batch stays one commit.
func (t *Table) findRefused(ctx context.Context, rows []sink.Row) error {
	err := t.try(ctx, rows)
	switch {
	case !blamesRow(err):
		return err
	case len(rows) > 1:
		if err := t.findRefused(ctx, rows[:len(rows)/2]); err != nil {
			return err
		}
		return t.findRefused(ctx, rows[len(rows)/2:])
	case blamesValue(err) && !t.refused[rows[0].ID]:
		t.refused[rows[0].ID], t.refusal = true, err
		return t.findRefused(ctx, rows)
	default:
		delete(t.refused, rows[0].ID) // its data may fit once the table is mended
		return fmt.Errorf("the table refuses message %d: %w", rows[0].Seq, err)
	}
}

// try inserts rows and rolls back. The statements travel together, so no lock waits for this node.
func (t *Table) try(ctx context.Context, rows []sink.Row) error {
	var batch pgconn.Batch
	batch.ExecParams("BEGIN", nil, nil, nil, nil)
	batch.ExecParams(t.expand(insertRows+skipRepeats), t.arrays.encode(rows, t.refused), nil, []int16{binaryFormat}, nil)
	batch.ExecParams("SET CONSTRAINTS ALL IMMEDIATE", nil, nil, nil, nil)
	batch.ExecParams("ROLLBACK", nil, nil, nil, nil)
	err := t.conn.ExecBatch(ctx, &batch).Close()
	if blamesRow(err) { // the server has skipped the ROLLBACK
		if _, err := t.query(ctx, nil, "ROLLBACK"); err != nil {
			return err
		}
	}
	return err
}
