package jetstream

import (
	"strconv"
	"testing"
	"time"

	"petiole/internal/bubble"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/space"
)

// The applier may be the one that waits for a descriptor, and all streams with it.
func TestPauseEndsWhenFilesAreShort(t *testing.T) {
	const streams, wakeAt = 1000, time.Millisecond
	online := map[catalog.ID]*Stream{}
	for i := range streams {
		online[catalog.ID{Name: strconv.Itoa(i)}] = nil
	}
	for _, tc := range []struct {
		name  string
		event func(*housekeeper)
		want  time.Duration
	}{
		{"ordinary chore", func(*housekeeper) {}, streams * pausePerStream},
		{"no descriptor", func(h *housekeeper) { h.space.FewFiles.Store(true) }, wakeAt},
		{"many files", func(h *housekeeper) { h.stores.opened.Store(streams) }, wakeAt},
	} {
		t.Run(tc.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				res := &resources{life: lifecycle.New(nil), chores: lifecycle.NewSignal(), space: new(space.Space)}
				res.o.MaxOpenStores = DefaultMaxOpenStores
				h := &housekeeper{resources: res, streams: new(streamSet), stores: new(stores)}
				h.streams.online = online
				time.AfterFunc(wakeAt, func() {
					tc.event(h)
					h.chores.Wake()
				})
				begun := time.Now()
				h.pause()
				if got := time.Since(begun); got != tc.want || len(h.chores) != 1 {
					t.Errorf("paused for %v and left %d chores, want %v and 1", got, len(h.chores), tc.want)
				}
			})
		})
	}
}
