package repair

import (
	"errors"
	"math"
	"time"

	"petiole/internal/jetstream/space"
	"petiole/storage"
)

// outcome is the result of a repair attempt.
type outcome int

const (
	done       outcome = iota // the stream is online, or the engine is closing and the next start retries
	failed                    // the storage has failed, so the process exits
	lacksRoom                 // the repair is retried later
	impossible                // the stream is quarantined
)

// decide classifies the error of a repair. stopping is set if the engine is closing or has failed.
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
	// retryAfter is the longest that a repair waits after it has found the disk full. The repair is
	// retried earlier if free space grows by retryRoom bytes.
	retryAfter = 30 * time.Second
	retryRoom  = 1 << 20
	// retryMapping is used instead of retryAfter for a file that could not be mapped into memory.
	// It is longer because each attempt to map the file makes other files close.
	retryMapping = 10 * time.Minute
)

// wait holds the conditions for retrying a repair that has found the disk full.
type wait struct {
	why   string
	free  int64     // free bytes at the time of the failure
	freed uint64    // the value of Space.Freed before the attempt; a change means that space has become available
	until time.Time // the latest time for the retry
}

func waitFor(err error, now time.Time, free int64, freed uint64) *wait {
	w := &wait{why: err.Error(), free: free, freed: freed, until: now.Add(retryAfter)}
	if space.NoAddresses(err) { // more disk space does not help
		w.free, w.until = math.MaxInt64-retryRoom, now.Add(retryMapping)
	}
	return w
}

// over reports whether the repair should be retried now. free is -1 if it is unknown.
func (w *wait) over(now time.Time, free int64, freed uint64) bool {
	return freed != w.freed || free >= w.free+retryRoom || now.After(w.until)
}
