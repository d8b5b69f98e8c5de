package imports

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"
)

// The rows repeat only across batches, so the saving needs the lane's history.
func TestFarImportTakesFewerBytes(t *testing.T) {
	traffic := func(delay time.Duration) (n uint64) {
		simulate(t, func(t *testing.T, r *rig) {
			r.net.SetDelay(delay)
			r.stream(natsjs.StreamConfig{})
			for i := range uint64(3000) {
				article := rand.NewPCG(i%300, 0)
				must(r.hub.js.PublishAsync("s.a", fmt.Appendf(nil, "the price of %x %x is %d", article.Uint64(), article.Uint64(), i%7)))
			}
			<-r.hub.js.PublishAsyncComplete()
			r.imports("S")
			r.connect()
			r.await(Current, "")
			r.expect("S", listing(r.hub.messages("S")))
			n = r.traffic()
		}, func(r *rig) { r.hubOpts.maxBatch = minBatch })
		return n
	}
	if near, far := traffic(time.Millisecond), traffic(100*time.Millisecond); far > near/3 {
		t.Errorf("the import takes %d bytes from a near hub, and %d from a far one", near, far)
	}
}
