// Package erasure overwrites messages that were deleted without no_erase, in all files that contain
// them.
//
// The deletion's record asks for the erasure, and the stream adds the sequence to a [List] in its
// state. The rest happens in the background, after the response:
//
//	checkpoint   writes the deletion and the list to the stream's file
//	eraseFile    overwrites the message in that file
//	EraseLog     seals the log's segment, checkpoints the streams that need
//	             older segments, and overwrites those segments' files
//	checkpoint   removes the sequence from the list
//
// After a restart the list or the record starts the erasure again. If the stream is removed first,
// the catalog takes over the unfinished erasure (orphans.go).
package erasure

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"time"

	"golang.org/x/time/rate"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream/filestore"
	"petiole/storage"
)

const (
	// After is the default of Options.After.
	After = time.Second
	// retryFactor times Options.After is the delay before an erasure is retried after an error,
	// such as a full disk or an offline stream.
	retryFactor = 10
	// eraseRate is the number of file bytes that the eraser scans per second.
	eraseRate = 32 << 20
	// tries is how many times one attempt may go over the log to overwrite it. Another pass is
	// needed if the log has meanwhile reused a file that was not overwritten yet.
	tries = 3
)

// Stream is the eraser's view of a stream.
type Stream interface {
	String() string         // the stream's name in errors
	File() *filestore.Store // nil for a memory stream
	// Holds returns the first log record that the stream needs, or 0 if it needs none.
	Holds() storage.LSN
	// ToErase returns the sequences to erase from the stream's file (see List.InFile), and the LSN
	// of the last record that the stream has applied. The method Erased tells the stream that the
	// first n of those sequences have been erased.
	ToErase() (seqs []uint64, applied storage.LSN)
	Erased(n int)
	// Logged tells the stream that the log has been overwritten through the LSN upTo. It reports
	// whether that changed the stream's list of messages to erase, and whether the list has entries
	// left.
	Logged(upTo storage.LSN) (changed, more bool)
}

// Log is the log that all streams share.
type Log interface {
	Oldest() storage.LSN // returns the LSN of the oldest record in the log
	Newest() storage.LSN // returns the LSN of the first record in the log's newest segment
	Holds(upTo storage.LSN) bool
	Seal(upTo storage.LSN) error
	ClearSpares(pace func(bytes int) error) error
	Commit() error
}

// Options configure an Eraser. All fields are required except Replicas, Orphans and ReplicaLog.
type Options struct {
	After    time.Duration // how long erasure requests are collected before work starts
	Streams  iter.Seq[Stream]
	Replicas iter.Seq[Replica]
	Orphans  Orphans
	// ReplicaLog returns the log that the replicas share, or nil until the node has joined a cluster.
	ReplicaLog func() ReplicaLog
	Applied    func() storage.LSN // returns the last applied record
	Log        Log
	Trim       func() error // recycles the log records that are no longer needed
	// Checkpoint checkpoints a stream. It returns only errors that are fatal for the store.
	Checkpoint func(Stream) error
	SaveList   func() error // saves the catalog, after which the log need not keep the catalog's records
	Logger     *slog.Logger
}

// Eraser erases messages.
type Eraser struct {
	o     Options
	now   chan struct{}
	limit *rate.Limiter
	// upTo is the LSN through which the log is being erased, or 0. It is not raised while a stream
	// still needs those records, because each higher target would force the log to start another
	// segment.
	upTo   storage.LSN
	warned bool // the warning about a delayed erasure has been logged
}

// New returns an Eraser. Call Run to start it.
func New(o Options) *Eraser {
	return &Eraser{o: o, now: make(chan struct{}, 1), limit: rate.NewLimiter(eraseRate, eraseRate)}
}

// Wake makes Run check for messages to erase. It never blocks.
func (e *Eraser) Wake() {
	select {
	case e.now <- struct{}{}:
	default:
	}
}

// Run erases messages until ctx ends or the storage fails. In the latter case it returns the error.
func (e *Eraser) Run(ctx context.Context) error {
	e.WakeForOrphans()
	for wait := e.o.After; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-e.now:
		}
		if !retry.Sleep(ctx, wait) {
			return nil
		}
		begun := time.Now()
		switch err := e.erase(ctx); {
		case err == nil:
			// Wait as long as the work took, so that continuous deletions keep the eraser busy at
			// most half of the time.
			wait, e.warned = max(time.Since(begun), e.o.After), false
		case errors.Is(err, storage.ErrFailed):
			return err
		default:
			if !e.warned && ctx.Err() == nil {
				e.warned = true
				e.o.Logger.Warn("deleted messages cannot be overwritten yet; retrying until they are", "err", err)
			}
			wait = retryFactor * e.o.After
			e.Wake()
		}
	}
}

// erase overwrites all messages that are waiting for erasure.
func (e *Eraser) erase(ctx context.Context) error {
	if e.upTo == 0 {
		e.upTo = e.o.Applied()
	}
	var errs []error
	for s := range e.o.Streams {
		if err := e.eraseFile(ctx, s); err != nil {
			errs = append(errs, fmt.Errorf("stream %q: %w", s.String(), err))
		}
	}
	if e.upTo != 0 { // 0 means that the log has never had a record
		if err := e.EraseLog(ctx, e.upTo); err != nil {
			return errors.Join(append(errs, err)...)
		}
	}
	upTo := e.upTo
	e.upTo = 0
	for s := range e.o.Streams {
		changed, more := s.Logged(upTo)
		if more {
			e.Wake()
		}
		if changed {
			errs = append(errs, e.o.Checkpoint(s))
		}
	}
	return errors.Join(append(errs, e.eraseReplicas(ctx), e.eraseOrphans(ctx, upTo))...)
}

// eraseFile overwrites the listed messages in the stream's file.
func (e *Eraser) eraseFile(ctx context.Context, s Stream) error {
	seqs, applied := s.ToErase()
	if s.File() == nil || len(seqs) == 0 {
		return nil
	}
	if err := e.checkpointed(s, applied); err != nil {
		return err
	}
	return e.overwrite(ctx, s, seqs)
}

// overwrite overwrites messages in a stream's file. Their deletion must already be checkpointed.
func (e *Eraser) overwrite(ctx context.Context, s Stream, seqs []uint64) error {
	if err := s.File().With(func(st filestore.Backing) error {
		if t, ok := st.(filestore.Maintainable); ok {
			return t.Erase(seqs, e.pace(ctx))
		}
		return nil
	}); err != nil {
		return err
	}
	s.Erased(len(seqs))
	return nil
}

// pace returns the function that limits the rate of scanning files.
func (e *Eraser) pace(ctx context.Context) func(bytes int) error {
	return func(bytes int) error { return e.limit.WaitN(ctx, bytes) }
}

// errHeld means that the log cannot be overwritten yet, because a stream still needs its old
// records.
var errHeld = errors.New("a stream that is offline, or being repaired, needs the log")

// checkpointed checkpoints the stream until it no longer needs any log record at or below the LSN
// upTo.
func (e *Eraser) checkpointed(s Stream, upTo storage.LSN) error {
	for range 2 { // checkpoint up to twice: the first call may only complete an earlier checkpoint, which lacks the latest changes
		if from := s.Holds(); from == 0 || from > upTo {
			return nil
		}
		if err := e.o.Checkpoint(s); err != nil {
			return err
		}
	}
	if from := s.Holds(); from != 0 && from <= upTo {
		return errHeld
	}
	return nil
}

// errReused means that the log has reused files before they could be overwritten.
var errReused = errors.New("the log reuses its files before they can be overwritten")

// EraseLog overwrites the log's records through upTo.
func (e *Eraser) EraseLog(ctx context.Context, upTo storage.LSN) error {
	for range tries {
		if err := e.eraseSegments(upTo, e.pace(ctx)); err != nil || !e.o.Log.Holds(upTo) {
			return err
		}
	}
	return errReused
}

func (e *Eraser) eraseSegments(upTo storage.LSN, pace func(bytes int) error) error {
	// First overwrite the old segment files that the log keeps for reuse. The next segment reuses
	// one of them, and erased messages must not survive in the part that the segment does not fill.
	if err := e.o.Log.ClearSpares(pace); err != nil {
		return err
	}
	if err := e.o.Log.Seal(upTo); err != nil {
		return err
	}
	// Only whole segments can be trimmed, so erase through the end of the segment that was just
	// closed.
	end := e.o.Log.Newest() - 1
	if err := e.o.Log.Commit(); err != nil {
		return err
	}
	if err := e.o.SaveList(); err != nil {
		return err
	}
	for s := range e.o.Streams {
		if err := e.checkpointed(s, end); err != nil {
			return err
		}
	}
	if err := e.o.Trim(); err != nil {
		return err
	}
	if e.o.Log.Oldest() <= upTo {
		return errHeld
	}
	return e.o.Log.ClearSpares(pace)
}
