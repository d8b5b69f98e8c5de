package stream

import (
	"slices"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

// In a full key-value bucket, a key expires and is replaced by a delete marker that is larger than
// it was. The bucket must not remove other keys to make room for the marker.
func TestMarkerDiscardsNoKey(t *testing.T) {
	fill := func(maxBytes int64) *Machine {
		m := newMachine(t, func(c *api.StreamConfig) {
			c.MaxMsgsPer, c.Discard, c.MaxBytes = 1, api.DiscardNew, maxBytes
			c.AllowMsgTTL, c.AllowRollup, c.SubjectDeleteMarkerTTL = true, true, time.Minute
		})
		apply(t, m, pub(0, "a", "1"))
		apply(t, m, pub(0, "b", "1"))
		apply(t, m, pub(0, "c", "1", "Nats-TTL", "1s"))
		return m
	}
	m := fill(int64(fill(-1).store.State().Bytes) + 1)
	apply(t, m, (&command.Expire{Now: 2 * sec}).AppendTo(nil))
	if got, want := seqs(t, m), []uint64{1, 2, 4}; !slices.Equal(got, want) {
		t.Errorf("the bucket holds %v, want %v", got, want)
	}
}
