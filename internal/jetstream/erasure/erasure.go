// Package erasure overwrites messages that were deleted without no_erase, in all files that
// have their text.
//
// The record of the deletion says that the message is to be erased, and the stream notes its
// sequence in its state. The rest happens behind the answer, beside everything else:
//
//	checkpoint   brings deletion and note into the stream's file
//	eraseFile    overwrites what the file has of the message
//	EraseLog     ends the log's segment, has all streams checkpoint what is in
//	             older ones, and overwrites the files of those
//	checkpoint   removes the note
//
// A restart finds the note, or the record, and begins again. If the stream is removed first, the
// catalog takes the note over (orphans.go).
package erasure

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"time"

	"golang.org/x/time/rate"

	"petiole/internal/jetstream/filestore"
	"petiole/storage"
)

const (
	// After is the default of Options.After.
	After = time.Second
	// retryFactor is how many times as long it waits after an error: of a full disk, say, or
	// while a stream is offline.
	retryFactor = 10
	// eraseRate is how many octets of files are looked through in a second.
	eraseRate = 32 << 20
	// tries is how often the log is gone through at once, if it meanwhile goes on in files
	// that have not been overwritten.
	tries = 3
)

// Stream is what is known here of a stream.
type Stream interface {
	String() string         // its name in errors
	File() *filestore.Store // nil if it is in memory
	// Holds returns the first record that the log has to keep for it; 0 if it needs none.
	Holds() storage.LSN
	// ToErase returns what its file is to be rid of (see List.InFile), and the last record
	// that the stream has applied. Erased says that it is, of the first n.
	ToErase() (seqs []uint64, applied storage.LSN)
	Erased(n int)
	// Logged says that the log has been erased up to a record. It reports whether the
	// stream's list has changed by that, and whether there is more on it.
	Logged(upTo storage.LSN) (changed, more bool)
}

// Log is the log that all streams share.
type Log interface {
	Oldest() storage.LSN // the first record that it has
	Newest() storage.LSN // the first record of its last segment
	Holds(upTo storage.LSN) bool
	Seal(upTo storage.LSN) error
	ClearSpares(pace func(octets int) error) error
	Commit() error
}

// Options configure an Eraser. All but Replicas, Orphans and ReplicaLog are required.
type Options struct {
	After    time.Duration // how long requests are gathered
	Streams  iter.Seq[Stream]
	Replicas iter.Seq[Replica]
	Orphans  Orphans
	// ReplicaLog returns the log that the replicas share, or nil until the node has joined a cluster.
	ReplicaLog func() ReplicaLog
	Applied    func() storage.LSN // the last record that has been applied
	Log        Log
	Trim       func() error // has the log give up what nobody needs
	// Checkpoint checkpoints a stream. Its error concerns all of the store.
	Checkpoint func(Stream) error
	SaveList   func() error // of streams: the log does without it
	Logger     *slog.Logger
}

// Eraser erases messages.
type Eraser struct {
	o     Options
	now   chan struct{}
	limit *rate.Limiter
	// upTo is the record up to which the log is being erased; 0 if it is not. It stays
	// for as long as somebody needs those records: each later one would take a segment.
	upTo   storage.LSN
	warned bool // that something has to wait
}

// New returns an Eraser that does nothing until it runs.
func New(o Options) *Eraser {
	return &Eraser{o: o, now: make(chan struct{}, 1), limit: rate.NewLimiter(eraseRate, eraseRate)}
}

// Wake has it look for messages to erase, soon.
func (e *Eraser) Wake() {
	select {
	case e.now <- struct{}{}:
	default:
	}
}

// Run erases messages until ctx ends or the storage fails. It returns that failure.
func (e *Eraser) Run(ctx context.Context) error {
	e.WakeForOrphans()
	for wait := e.o.After; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-e.now:
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(wait):
		}
		begun := time.Now()
		switch err := e.erase(ctx); {
		case err == nil:
			// Who deletes one message after the other leaves half of the time to others.
			wait, e.warned = max(time.Since(begun), e.o.After), false
		case errors.Is(err, storage.ErrFailed):
			return err
		default:
			if !e.warned && ctx.Err() == nil {
				e.warned = true
				e.o.Logger.Warn("Deleted messages cannot be overwritten yet. It is tried again until they are.", "err", err)
			}
			wait = retryFactor * e.o.After
			e.Wake()
		}
	}
}

// erase overwrites all messages that are to be.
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
	if e.upTo != 0 { // else the log never had a record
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

// eraseFile overwrites what the stream's file has of messages that are to be erased.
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

// overwrite erases messages whose deletion is checkpointed.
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

// pace returns what slows down who looks through files.
func (e *Eraser) pace(ctx context.Context) func(octets int) error {
	return func(octets int) error { return e.limit.WaitN(ctx, octets) }
}

// errHeld says that the log cannot do without old records.
var errHeld = errors.New("a stream that is offline, or being repaired, needs the log")

// checkpointed returns when the stream does not need the log up to a record.
func (e *Eraser) checkpointed(s Stream, upTo storage.LSN) error {
	for range 2 { // the first may be of a set that was frozen before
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

// errReused says that the log has gone on in files that were to be overwritten.
var errReused = errors.New("the log takes its files into use again too fast")

// EraseLog overwrites what the log has up to a record.
func (e *Eraser) EraseLog(ctx context.Context, upTo storage.LSN) error {
	for range tries {
		if err := e.eraseSegments(upTo, e.pace(ctx)); err != nil || !e.o.Log.Holds(upTo) {
			return err
		}
	}
	return errReused
}

func (e *Eraser) eraseSegments(upTo storage.LSN, pace func(octets int) error) error {
	// The next segment is in one of these files. It is not to have old text behind its end.
	if err := e.o.Log.ClearSpares(pace); err != nil {
		return err
	}
	if err := e.o.Log.Seal(upTo); err != nil {
		return err
	}
	// Segments go as a whole: with what came in until they ended.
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
