package jetstream

import (
	"strconv"
	"testing"
	"time"

	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/testkit/bubble"
)

func TestPauseGathersChores(t *testing.T) {
	const streams, wakeAt = 1000, time.Millisecond
	online := map[accounts.StreamID]*Stream{}
	for i := range streams {
		online[accounts.StreamID{Name: strconv.Itoa(i)}] = nil
	}
	bubble.Test(t, func(t *testing.T) {
		res := &resources{life: lifecycle.New(nil), housekeeping: lifecycle.NewSignal()}
		h := &housekeeper{resources: res, streams: new(streamSet)}
		h.streams.online = online
		time.AfterFunc(wakeAt, h.housekeeping.Wake)
		begun := time.Now()
		h.pause()
		if got, want := time.Since(begun), streams*pausePerStream; got != want || len(h.housekeeping) != 1 {
			t.Errorf("paused for %v and left %d chores, want %v and 1", got, len(h.housekeeping), want)
		}
	})
}
