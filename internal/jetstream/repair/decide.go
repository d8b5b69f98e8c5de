package repair

import (
	"errors"
	"math"
	"time"

	"petiole/internal/jetstream/space"
	"petiole/storage"
)

// outcome is what follows from the end of a repair.
type outcome int

const (
	done       outcome = iota // the stream serves, or the engine ends and the next start sees to it
	failed                    // the storage has failed: the process ends
	lacksRoom                 // it is tried again
	impossible                // the stream is quarantined
)

// decide says what follows from the error of a repair. stopping: the engine is being closed,
// or has failed.
func decide(err error, stopping bool) outcome {
	switch {
	case err == nil || errors.Is(err, storage.ErrClosed):
		return done
	case errors.Is(err, storage.ErrFailed):
		return failed
	case stopping:
		return done
	case space.IsFull(err), space.Transient(err):
		return lacksRoom
	}
	return impossible
}

const (
	// retryAfter is how long a repair that found no room waits if nothing tells that there
	// is some. retryRoom is how many octets more there have to be for it not to be in vain.
	retryAfter = 30 * time.Second
	retryRoom  = 1 << 20
	// retryMapping is retryAfter for a file that could not be mapped into memory: others
	// are closed for each try.
	retryMapping = 10 * time.Minute
)

// wait is what a repair waits for that has found no room.
type wait struct {
	why   string
	free  int64     // octets that the file system had then
	freed uint64    // how often there had been room again
	until time.Time // it is tried again then at the latest
}

func waitFor(err error, now time.Time, free int64, freed uint64) *wait {
	w := &wait{why: err.Error(), free: free, freed: freed, until: now.Add(retryAfter)}
	if space.NoAddresses(err) { // the disk's room is no help
		w.free, w.until = math.MaxInt64-retryRoom, now.Add(retryMapping)
	}
	return w
}

// over reports whether there may be room now. free is -1 if nobody knows.
func (w *wait) over(now time.Time, free int64, freed uint64) bool {
	return freed != w.freed || free >= w.free+retryRoom || now.After(w.until)
}
