package jetstream

import (
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/bubble"
)

// Closing idle streams that hold much memory forces a garbage collection, but only with
// Options.ForceGC.
func TestIdleStreamsForceCollectionOnlyIfAllowed(t *testing.T) {
	forced := func() uint32 {
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.NumForcedGC
	}
	for _, force := range []bool{false, true} {
		t.Run(fmt.Sprint("ForceGC=", force), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				const idleClose = time.Second
				n := startInProcess(t, t.TempDir(), func(o *Options) {
					o.ForceGC, o.IdleClose, o.worthReturning = force, idleClose, worthClosing
				})
				_, js := n.connect()
				before := forced()
				createStream(t, js, jetstream.StreamConfig{Name: "S"})
				for range 3 {
					must(js.Publish(testContext(t), "S", make([]byte, worthClosing/2)))
				}
				time.Sleep(3 * idleClose)
				synctest.Wait()
				if got := forced() - before; (got > 0) != force {
					t.Errorf("%d collections were forced", got)
				}
			})
		})
	}
}
