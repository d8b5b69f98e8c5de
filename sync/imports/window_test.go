package imports

import (
	"testing"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"
)

func TestWindow(t *testing.T) {
	for name, c := range map[string]struct {
		batch sent
		took  time.Duration
		want  int // batches, after some round trips
	}{
		"a backlog of small messages": {sent{bytes: 50_000}, time.Second, maxWindow},
		"a backlog of large ones":     {sent{bytes: maxBatch}, time.Second, windowBytes / maxBatch},
		"messages above the bound":    {sent{bytes: 2 * windowBytes}, time.Second, minWindow},
		"a slow line":                 {sent{bytes: minBatch}, prompt, minWindow},
		"no backlog":                  {sent{bytes: 100, current: true}, time.Millisecond, minWindow},
	} {
		var w window
		for range 10 {
			for len(w.batches) > 0 {
				w.confirm(c.batch.at.Add(c.took))
			}
			for !w.full() {
				w.batches = append(w.batches, c.batch)
			}
		}
		if len(w.batches) != c.want {
			t.Errorf("%s: %d batches are unconfirmed, want %d", name, len(w.batches), c.want)
		}
	}
}

// With four batches for each round trip, these would take half a minute.
func TestBacklogFillsALongLine(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.net.SetDelay(300 * time.Millisecond)
		r.stream(natsjs.StreamConfig{})
		for range 3000 {
			must(r.hub.js.PublishAsync("s.a", make([]byte, 1000)))
		}
		<-r.hub.js.PublishAsyncComplete()
		r.imports("S")
		began := time.Now()
		r.connect()
		if r.await(Current, ""); time.Since(began) > 12*time.Second {
			t.Errorf("the import has taken %v", time.Since(began))
		}
	}, func(r *rig) { r.hubOpts.maxBatch = minBatch })
}
