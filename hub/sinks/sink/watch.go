package sink

import (
	"context"
	"errors"
	"fmt"
	"time"

	"petiole/internal/base/escape"
)

// This file has a writer's regular look at what keeps a table from doubling a sale or undoing a change: its index, and
// its triggers. The table takes rows without them, and uses them as soon as they exist.

// tableInterval is the time between two looks.
const tableInterval = 10 * time.Second

// tableWatch is a writer's schedule for [Indexer.Index] and [Recorder.Remember].
type tableWatch struct {
	indexer  Indexer  // may be nil
	recorder Recorder // nil if the destination keeps no records
	checked  time.Time
}

// watchTable looks at the table if that is due, and returns how long the next look can wait.
func (w *writer) watchTable(ctx context.Context) (wait time.Duration, _ error) {
	if w.table == nil {
		return heartbeat, nil
	}
	if age := w.o.Now().Sub(w.upkeep.checked).Abs(); age < tableInterval {
		return tableInterval - age, nil
	}
	return tableInterval, w.inspectTable(ctx)
}

// inspectTable posts what the table lacks.
func (w *writer) inspectTable(ctx context.Context) error {
	w.upkeep.checked = w.o.Now()
	w.adoptPrefixes()
	unindexed, err := w.prepareIndex(ctx)
	if err != nil {
		return err
	}
	forgetting, err := w.prepareRecords(ctx)
	if err != nil {
		return err
	}
	var reusers []string
	if s := w.exports.Survey; s != nil && w.upkeep.indexer != nil && w.upkeep.indexer.ExemptsReusers() {
		reusers = s.Reusers
	}
	if forgetting != "" && forgetting != w.board.read().forgetting {
		w.o.Log.Warn("a sink's table does not record changes", "error", forgetting)
	}
	w.board.update(func(v *posting) { v.unindexed, v.forgetting, v.reusers = unindexed, forgetting, reusers })
	return w.saveMarks(ctx)
}

// prepareIndex returns why the table skips no duplicates, or nil.
func (w *writer) prepareIndex(ctx context.Context) (unindexed, err error) {
	for w.upkeep.indexer != nil {
		var survey *Survey
		err = w.call(ctx, func(ctx context.Context) (err error) {
			survey, err = w.upkeep.indexer.Index(ctx, w.exports.Survey != nil)
			if errors.Is(err, ErrIndexing) || errors.Is(err, ErrNoIndex) {
				unindexed, err = err, nil
			}
			return err
		})
		if err != nil || survey == nil {
			break
		}
		w.exports.Survey, w.exports.urgent = survey, true
		if err := w.saveMarks(ctx); err != nil {
			return nil, err
		}
	}
	return unindexed, err
}

// prepareRecords returns the text of an [ErrNoRecords], or "".
func (w *writer) prepareRecords(ctx context.Context) (problem string, err error) {
	if w.upkeep.recorder == nil {
		return "", nil
	}
	err = w.call(ctx, func(ctx context.Context) error {
		err := w.upkeep.recorder.Remember(ctx)
		switch {
		case errors.Is(err, ErrForgets):
			w.upkeep.recorder = nil
		case errors.Is(err, ErrNoRecords):
			problem = escape.Line(err.Error())
		default:
			return err
		}
		return nil
	})
	return problem, err
}

// saveMarks commits the marks if they have changed in a way that the stream cannot give again.
func (w *writer) saveMarks(ctx context.Context) error {
	if !w.exports.urgent {
		return nil
	}
	b := &Batch{Position: w.position}
	w.exports.note(b, w.o.Now().UTC())
	return w.commit(ctx, b)
}

// refusesRefill says why a refill might double a sale or undo a change, or returns nil.
func (v posting) refusesRefill() error {
	switch {
	case v.refusal != nil:
		return fmt.Errorf("a refill needs the periods, which say whether rows were deleted on purpose: %w", v.refusal)
	case v.forgetting != "":
		return fmt.Errorf("a refill could undo corrections and bring voided sales back; give the sink `remember: false` if there are none: %s", v.forgetting)
	case v.unindexed != nil:
		return fmt.Errorf("a refill could write repeats: %w", v.unindexed)
	}
	return nil
}
