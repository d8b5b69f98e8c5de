package tracker

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
)

// The buckets are the only record of silent edges, and of the losses that only the hub knows. So a
// bucket that takes no writes fails the hub's check.

// outage is a series of failed writes to a bucket.
type outage struct {
	first, last time.Time
	cause       error // nil until the outage has lasted long enough to be reported
}

// electionGrace is how long a bucket may lack a leader before that is reported.
const electionGrace = 30 * time.Second

// isPassing reports whether an election or a restart ends the error of a write.
func isPassing(err error) bool {
	return errors.Is(err, jetstream.ErrClosed) || errors.Is(err, api.ErrClusterNotAvail)
}

// noteWrite records the outcome of a write to the bucket with that label.
func (t *Tracker) noteWrite(bucket string, now time.Time, err error, passing bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil || errors.Is(err, api.ErrStreamNotFound) { // the next write creates a deleted bucket
		delete(t.unsaved, bucket)
		return
	}
	o, lasts := t.unsaved[bucket]
	if !lasts {
		o.first = now
	}
	o.last = now
	if age := now.Sub(o.first); age >= electionGrace || age > 0 && !passing {
		o.cause = err
	}
	t.unsaved[bucket] = o
}

// endOutages forgets the outages of buckets for which no write is due any more.
func (t *Tracker) endOutages(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.unsaved, func(_ string, o outage) bool { return now.Sub(o.last) > heartbeatInterval })
}

// unsavedAdvice returns [fleet.Report.Unsaved]. The caller holds t.mu.
func (t *Tracker) unsavedAdvice() string {
	for _, bucket := range slices.Backward(slices.Sorted(maps.Keys(t.unsaved))) {
		if cause := t.unsaved[bucket].cause; cause != nil {
			return fmt.Sprintf("Give the bucket %s room and a leader: the hub cannot save its list of edges (%v), so a restart forgets silent edges and their losses.",
				bucket, cause)
		}
	}
	return ""
}
