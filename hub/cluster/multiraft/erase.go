package multiraft

import (
	"context"
	"errors"
	"fmt"

	"petiole/internal/base/retry"
	"petiole/storage"
	"petiole/storage/wal"
)

// Erase implements [replication.Log].
func (g *Group) Erase(ctx context.Context, index uint64) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(g.ctx, func() { cancel(ErrClosed) })()
	for g.advanceRestartPoint(); !g.restartsFrom(index); g.advanceRestartPoint() {
		if !retry.Sleep(ctx, tickInterval) {
			return context.Cause(ctx)
		}
	}
	if len(g.h.archive.after(g.owner(), 0)) > 0 {
		g.log.Warn(archiveEnds, "cause", "a message was erased, and they may contain it")
	}
	g.drive(func() { g.retention.dropped = max(g.retention.dropped, index) })
	return g.h.Erase(ctx)
}

// restartsFrom takes the mutex and reports whether a replay after a restart would begin at or after
// index.
func (g *Group) restartsFrom(index uint64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.store.base.index >= index
}

// Erase overwrites the records that no replica needs any more, such as the entries of removed
// replicas. It copies all needed records to new segments, and overwrites or removes the old
// segments.
func (h *Host) Erase(ctx context.Context) error {
	for upTo := h.wal.Appended(); ; {
		if done, err := h.erase(ctx, upTo); done {
			return nil
		} else if err != nil && !errors.Is(err, wal.ErrNoSpace) && ctx.Err() == nil {
			return fmt.Errorf("erase entries from the cluster's log: %w", err)
		}
		if !retry.Sleep(ctx, tickInterval) {
			return context.Cause(ctx)
		}
	}
}

// erase makes one attempt to erase the unneeded records, and reports whether it has finished.
func (h *Host) erase(ctx context.Context, upTo storage.LSN) (done bool, err error) {
	if !h.trimming.acquire(ctx) {
		return false, ctx.Err()
	}
	defer h.trimming.release()
	if h.ctx.Err() != nil {
		return false, ErrClosed
	}
	pace := func(int) error { return errors.Join(ctx.Err(), h.ctx.Err()) }
	// Clear the spare segment files first, so that the log does not continue in a recycled file
	// that still holds old records.
	if err := h.wal.ClearSpares(pace); err != nil {
		return false, err
	}
	if err := h.wal.Seal(upTo); err != nil {
		return false, err
	}
	cut := h.wal.Newest()
	r := round{cut: cut, force: cut}
	if more, err := h.retain(r); more || err != nil {
		return false, err
	}
	if err := h.trim(r); err != nil {
		return false, err
	}
	err = h.wal.ClearSpares(pace)
	return err == nil && !h.wal.Holds(upTo), err
}

// Unapplied returns the commands that are in this replica's log, but that its state machine has not
// applied yet.
func (g *Group) Unapplied() (list [][]byte) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, s := range g.store.span(g.applied, g.store.last()) {
		cmds, _ := commands(s.entry) // the error is ignored here, because applying the entry reports it
		list = append(list, cmds...)
	}
	return list
}
