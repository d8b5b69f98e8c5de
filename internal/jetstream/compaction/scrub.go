package compaction

import (
	"context"
	"errors"
	"time"

	"petiole/internal/jetstream/filestore"
	"petiole/storage"
)

const (
	// scrubEvery is the time from the end of one scrub to the start of the next. A scrub reads all
	// files to check them for damage.
	scrubEvery = 7 * 24 * time.Hour
	// scrubRate is how many bytes per second are read when files are checked for damage.
	scrubRate = 2 << 20
	// maxScrubErrors limits the errors that are logged for one file.
	maxScrubErrors = 10
)

// scrub periodically reads all files completely, until ctx ends.
func (c *Compactor) scrub(ctx context.Context) {
	timer := time.NewTimer(c.o.ScrubFirst)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		for s := range c.o.Streams {
			if f := s.File(); f != nil && ctx.Err() == nil {
				c.scrubFile(ctx, s, f)
			}
		}
		timer.Reset(scrubEvery)
	}
}

// scrubFile reads one file completely, and schedules a repair if the file is damaged. The repair
// keeps all intact data and reports what is lost.
func (c *Compactor) scrubFile(ctx context.Context, s Stream, f *filestore.Store) {
	var found error
	n := 0
	err := f.With(func(st filestore.Backing) error {
		t, ok := st.(filestore.Maintainable)
		if !ok {
			return nil
		}
		_, err := t.Scrub(ctx, scrubRate, func(err error) {
			n++
			if n <= maxScrubErrors {
				c.o.Log.Error("a scrub has found damage in a stream's files", "stream", s.String(), "err", err)
			}
			found = err
		})
		return err
	})
	if found != nil {
		c.o.Damaged(f, found)
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, storage.ErrClosed) {
		c.o.Log.Warn("a stream's files could not be scrubbed", "stream", s.String(), "err", err)
	}
}
