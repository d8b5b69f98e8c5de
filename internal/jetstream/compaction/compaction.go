// Package compaction maintains streams' files in the background. It compacts files that are mostly
// unused space, one at a time. It also scrubs all files periodically: it reads them completely, to
// find damage while the data may still exist elsewhere.
package compaction

import (
	"context"
	"iter"
	"log/slog"
	"sync"
	"time"

	"petiole/internal/jetstream/filestore"
	"petiole/storage/msgstore"
)

// Stream is the compactor's view of a stream.
type Stream interface {
	String() string         // the stream's name in log messages
	File() *filestore.Store // nil for a memory stream
	Repairing() bool        // the stream's file is being repaired
	Removing() bool         // many messages are being removed, so a compacted copy would soon be out of date
	Checkpoint() error
	// Postponed tells the stream why its file cannot be compacted yet. why is nil if no compaction
	// is waiting.
	Postponed(why error)
}

// Options configure a Compactor. All are required.
type Options struct {
	Every      time.Duration // interval at which the compactor looks for files that are worth compacting
	ScrubFirst time.Duration // delay from the start until the files are first read to check for damage

	Streams iter.Seq[Stream]
	Serves  func(Stream) bool // reports whether the stream is neither deleted nor offline
	// Settle handles damage to a stream's file, or a failed write. It returns only errors that are
	// fatal for the store.
	Settle func(Stream, error) error
	// Damaged schedules the repair of a file.
	Damaged func(*filestore.Store, error)
	// Turn is called before each compaction, and done after it. The compaction is abandoned if the
	// returned context ends.
	Turn func(context.Context) (_ context.Context, done func())
	Log  *slog.Logger
}

// Defaults of Options.
const (
	Every      = 5 * time.Second
	ScrubFirst = time.Hour
)

// Compactor compacts and scrubs files.
type Compactor struct {
	o Options
	s schedule
}

// New returns a Compactor. Call Run to start it.
func New(o Options) *Compactor { return &Compactor{o, newSchedule()} }

// Run compacts files and checks them for damage, until ctx ends or the storage fails. In the latter
// case it returns the error. Checking large files takes hours, so it runs concurrently with
// compaction.
func (c *Compactor) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() { c.scrub(ctx) })
	timer := time.NewTimer(c.o.Every)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		}
		if err := c.compactAll(ctx); err != nil {
			return err
		}
		timer.Reset(c.o.Every)
	}
}

// compactAll compacts the files that have enough unused space.
func (c *Compactor) compactAll(ctx context.Context) error {
	c.s.forget(c.o.Serves)
	for s := range c.o.Streams {
		f := s.File()
		if f == nil || !f.IsOpen() || s.Repairing() || s.Removing() {
			continue
		}
		st := f.State()
		if !c.s.due(s, st, time.Now()) {
			continue
		}
		worth, err := worthCompacting(s, f)
		if err == nil && !worth {
			s.Postponed(nil)
			c.s.small(s, st)
			continue
		}
		abandoned := false
		if err == nil {
			turn, done := c.o.Turn(ctx)
			err = c.compact(turn, s, f)
			abandoned = turn.Err() != nil
			done()
		}
		if err := c.compacted(s, err, abandoned || ctx.Err() != nil); err != nil {
			return err
		}
	}
	return nil
}

// worthCompacting reports whether a file has enough unused space for a compaction.
func worthCompacting(s Stream, f *filestore.Store) (worth bool, err error) {
	waste := func(t filestore.Maintainable) error {
		w, err := t.Waste()
		worth = w.Worth
		return err
	}
	if err := f.Peek(waste); err != nil || !worth {
		return worth, err
	}
	// Recent deletions may be only in the log, so checkpoint and measure again.
	if err = s.Checkpoint(); err == nil {
		err = f.Peek(waste)
	}
	return worth, err
}

func (c *Compactor) compact(ctx context.Context, s Stream, f *filestore.Store) error {
	return f.Peek(func(t filestore.Maintainable) error {
		r, err := t.Compact(ctx, msgstore.CompactOptions{})
		if err != nil {
			return err
		}
		c.o.Log.Info("a stream's files have been compacted", "stream", s.String(),
			"bytes", r.After, "before", r.Before, "messages", r.Messages, "took", r.Duration.Round(time.Millisecond))
		return nil
	})
}

// compacted handles the outcome of a compaction.
func (c *Compactor) compacted(s Stream, err error, ending bool) error {
	switch outcomeOf(err, ending) {
	case done:
		s.Postponed(nil)
		c.s.done(s)
	case ended:
	case postponed:
		if first := c.s.postpone(s, time.Now()); first {
			c.o.Log.Warn("a stream's files cannot be compacted yet", "stream", s.String(), "reason", err)
		}
		s.Postponed(err)
	case damaged:
		return c.o.Settle(s, err)
	case refused:
		if c.o.Serves(s) { // otherwise the stream and its files have been deleted meanwhile
			c.o.Log.Warn("a stream's files cannot be compacted", "stream", s.String(), "err", err)
			c.s.postpone(s, time.Now())
		}
	}
	return nil
}
