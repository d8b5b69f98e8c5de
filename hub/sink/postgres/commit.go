package postgres

import (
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
	}
	t.draining = err == nil && large && p.Repeated == b.Position.Repeated
	if err == nil {
		clear(t.refused)
	}
	return p, err
}

func (t *Table) commit(ctx context.Context, statement string, b *sink.Batch) (sink.Position, error) {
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
		t.refused[rows[0].ID] = true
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
	batch.ExecParams("ROLLBACK", nil, nil, nil, nil)
	err := t.conn.ExecBatch(ctx, &batch).Close()
	if blamesRow(err) { // the server has skipped the ROLLBACK
		if _, err := t.query(ctx, nil, "ROLLBACK"); err != nil {
			return err
		}
	}
	return err
}
