package compaction

import (
	"errors"
	"time"

	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
)

// retryDelay is the delay before a failed compaction is retried.
const retryDelay = time.Minute

// minFall is the loss of bytes between two looks from which a stream counts as shrinking.
const minFall = 8 << 20

// trend is a stream's size at the last look, and for how many looks in a row it has been shrinking.
type trend struct {
	bytes uint64
	falls int
}

// schedule tracks which files the compactor can skip for now, because they are unchanged, still
// shrinking, or their compaction was postponed.
type schedule struct {
	fine   map[Stream]storage.State // each stream's state at the time when its file was last found to need no compaction
	later  map[Stream]time.Time     // when to retry each file that could not be compacted
	trends map[Stream]trend
}

func newSchedule() schedule {
	return schedule{map[Stream]storage.State{}, map[Stream]time.Time{}, map[Stream]trend{}}
}

// due reports whether the compactor should now examine the file of the stream x, whose state is st.
func (s *schedule) due(x Stream, st storage.State, now time.Time) bool {
	fine, known := s.fine[x]
	return !s.shrinking(x, st) && !(known && fine == st) && !now.Before(s.later[x])
}

// shrinking notes a stream's size, and reports whether that keeps falling, as after a late max_age.
// A compaction would copy messages that are about to go.
func (s *schedule) shrinking(x Stream, st storage.State) bool {
	now := trend{bytes: st.Bytes}
	if last := s.trends[x]; last.bytes >= st.Bytes+minFall {
		now.falls = last.falls + 1
	}
	s.trends[x] = now
	return now.falls > 1
}

// small records that the stream's file needs no compaction while the stream stays in state st.
func (s *schedule) small(x Stream, st storage.State) { s.fine[x] = st }

// done records that a file has been compacted.
func (s *schedule) done(x Stream) { delete(s.later, x) }

// postpone delays a file's next compaction. It reports whether this is the first time that the
// compaction was postponed.
func (s *schedule) postpone(x Stream, now time.Time) (first bool) {
	_, waits := s.later[x]
	s.later[x] = now.Add(retryDelay)
	return !waits
}

// forget removes deleted and offline streams from the schedule.
func (s *schedule) forget(serves func(Stream) bool) {
	for x := range s.trends {
		if !serves(x) {
			delete(s.trends, x)
			delete(s.fine, x)
			delete(s.later, x)
		}
	}
}

// outcome is the result of a compaction.
type outcome int

const (
	done      outcome = iota
	ended             // the engine or the stream was closed
	postponed         // the disk is full, or the file is in use
	damaged           // the file is damaged, or a write has failed
	refused           // any other error
)

// outcomeOf classifies a compaction's error. ending is set if the engine is closing.
func outcomeOf(err error, ending bool) outcome {
	switch {
	case err == nil:
		return done
	case ending && !errors.Is(err, storage.ErrFailed), errors.Is(err, storage.ErrClosed):
		return ended
	case errors.Is(err, msgstore.ErrPostponed), vfs.IsNoSpace(err) && !errors.Is(err, storage.ErrFailed):
		return postponed
	case errors.Is(err, storage.ErrCorrupt), errors.Is(err, storage.ErrFailed):
		return damaged
	}
	return refused
}
