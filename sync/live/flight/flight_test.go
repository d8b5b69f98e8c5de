package flight

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/parttest"
	"petiole/storage/metadb"
	"petiole/sync/live/traffic"
)

// A start reports a doubt exactly if messages were in flight.
func TestMarkLastsWhileMessagesAreInFlight(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		meta := parttest.Meta(t)
		doubts := func(after time.Duration) (reported bool) {
			time.Sleep(after)
			new(Flag).Restore(readOnly{meta}, func() { reported = true })
			return reported
		}
		var mark Flag
		var stalled atomic.Bool
		mark.Restore(meta, nil)
		parttest.Equal(t, "at first", doubts(0), false)
		stalled.Store(true)
		mark.Track(t.Context(), stalled.Load).Queued(time.Now())
		parttest.Equal(t, "with a message", doubts(time.Second), true)
		parttest.Equal(t, "on a stalled line", doubts(3*LandAfter), true)
		stalled.Store(false)
		parttest.Equal(t, "after its arrival", doubts(2*LandAfter), false)
	})
}

// readOnly keeps a second Mark from removing that of the first.
type readOnly struct{ traffic.Meta }

func (readOnly) Put(string, ...metadb.KV) error { return nil }

func TestOnlyAcknowledgedMessagesAreLosses(t *testing.T) {
	tracker := new(Flag).Track(t.Context(), nil)
	for _, number := range []uint64{2, 3, 4, 7} {
		tracker.Sent(traffic.FirstEntry, number)
	}
	sent, _ := tracker.Close()
	for arrived, want := range []int{4, 4, 3, 2, 1, 1, 1, 0} {
		lost := 0
		sent[traffic.FirstEntry].LoseAfter(uint64(arrived), &traffic.CounterTree{MQTTLost: func() { lost++ }})
		parttest.Equal(t, fmt.Sprint("losses after ", arrived), lost, want)
	}
}
