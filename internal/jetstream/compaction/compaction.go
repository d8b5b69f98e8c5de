// Package compaction looks after streams' files in the background. It makes those smaller
// that hold little for their size, one at a time. Now and then it reads all of them through,
// so that damage is found while what it was can still be had elsewhere.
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

// Stream is what is known here of a stream.
type Stream interface {
	String() string         // its name in logs
	File() *filestore.Store // nil if it is in memory
	Repairing() bool        // its file is being repaired
	Removing() bool         // a long removal runs, which would outdate a copy
	Checkpoint() error
	// Postponed is told why the file cannot be made smaller yet; nil if it can, or is as
	// small as need be.
	Postponed(why error)
}

// Options configure a Compactor. All are required.
type Options struct {
	Every      time.Duration // how often it looks for files worth compacting
	ScrubFirst time.Duration // how long after the start the first scrub begins

	Streams iter.Seq[Stream]
	Serves  func(Stream) bool // it has neither been deleted nor taken out of service
	// Settle deals with damage to a stream's file, or a write that failed. It returns an
	// error that concerns all of the store.
	Settle func(Stream, error) error
	// Damaged has a file repaired, soon.
	Damaged func(*filestore.Store, error)
	Log     *slog.Logger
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

// New returns a Compactor that does nothing until it runs.
func New(o Options) *Compactor { return &Compactor{o, newSchedule()} }

// Run compacts and scrubs until ctx ends or the storage fails. It returns that failure.
// Scrubbing large files takes hours, for which compacting need not wait.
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

// compactAll compacts the files that are worth it.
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
		if err == nil {
			err = c.compact(ctx, s, f)
		}
		if err := c.compacted(ctx, s, err); err != nil {
			return err
		}
	}
	return nil
}

// worthCompacting reports whether a file is worth compacting.
func worthCompacting(s Stream, f *filestore.Store) (worth bool, err error) {
	waste := func(t filestore.Maintainable) error {
		w, err := t.Waste()
		worth = w.Worth
		return err
	}
	if err := f.Peek(waste); err != nil || !worth {
		return worth, err
	}
	// Perhaps only the log has what has been deleted.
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
		c.o.Log.Info("A stream's files have been made smaller.", "stream", s.String(),
			"bytes", r.After, "before", r.Before, "messages", r.Messages, "took", r.Duration.Round(time.Millisecond))
		return nil
	})
}

// compacted deals with what has become of a compaction.
func (c *Compactor) compacted(ctx context.Context, s Stream, err error) error {
	switch outcomeOf(err, ctx.Err() != nil) {
	case done:
		s.Postponed(nil)
		c.s.done(s)
	case ended:
	case postponed:
		if first := c.s.postpone(s, time.Now()); first {
			c.o.Log.Warn("A stream's files cannot be made smaller yet.", "stream", s.String(), "reason", err)
		}
		s.Postponed(err)
	case damaged:
		return c.o.Settle(s, err)
	case refused:
		if c.o.Serves(s) { // else it has been deleted meanwhile, with its files
			c.o.Log.Warn("A stream's files cannot be made smaller.", "stream", s.String(), "err", err)
			c.s.postpone(s, time.Now())
		}
	}
	return nil
}
