package compaction

import (
	"errors"
	"time"

	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
)

// retryDelay is how long a file waits that could not be compacted.
const retryDelay = time.Minute

// schedule knows which files need not be looked at now.
type schedule struct {
	fine  map[Stream]storage.State // they were as small as need be, in that state
	later map[Stream]time.Time     // they could not be compacted
}

func newSchedule() schedule {
	return schedule{map[Stream]storage.State{}, map[Stream]time.Time{}}
}

// due reports whether to look at the file of a stream in some state.
func (s *schedule) due(x Stream, st storage.State, now time.Time) bool {
	fine, known := s.fine[x]
	return !(known && fine == st) && !now.Before(s.later[x])
}

// small notes that a file is as small as need be.
func (s *schedule) small(x Stream, st storage.State) { s.fine[x] = st }

// done notes that a file has been compacted.
func (s *schedule) done(x Stream) { delete(s.later, x) }

// postpone has a file wait; first reports that it has not before.
func (s *schedule) postpone(x Stream, now time.Time) (first bool) {
	_, waits := s.later[x]
	s.later[x] = now.Add(retryDelay)
	return !waits
}

// forget forgets the streams that do not serve any more.
func (s *schedule) forget(serves func(Stream) bool) {
	for x := range s.fine {
		if !serves(x) {
			delete(s.fine, x)
		}
	}
	for x := range s.later {
		if !serves(x) {
			delete(s.later, x)
		}
	}
}

// outcome is what has become of a compaction.
type outcome int

const (
	done      outcome = iota
	ended             // with the engine, or the stream
	postponed         // for want of room, or because the file is in use
	damaged           // the file is, or a write has failed
	refused           // for any other reason
)

// outcomeOf tells outcomes apart; ending says that the engine ends.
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
