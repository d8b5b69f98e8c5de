package router_test

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/nodetest"
)

// The responses for a client in another cluster are many times larger than a gateway's send queue.
// Waiting for the gateway must delay no other client.
func TestLargeAnswersWaitForTheirGateway(t *testing.T) {
	smallBacklog := func(_ int, c *nodetest.Config) { c.Node.Gateway.MaxPending = 1 << 20 }
	twoClusters(t, nodetest.Options{Configure: smallBacklog}, func(t *testing.T, a, b *rig) {
		const gets, size = 60, 100_000
		home := b.js(0)
		create(home, "S", 1)
		must(home.Publish(ctx, "S", make([]byte, size)))
		for _, from := range b.Nodes {
			for _, to := range a.Nodes {
				a.net.Slow(from.Name, to.Name, 300*time.Millisecond)
			}
		}
		nc := a.Connect(0)
		answers := must(nc.SubscribeSync(nats.NewInbox()))
		for range gets {
			check(nc.PublishRequest("$JS.API.DIRECT.GET.S", answers.Subject, []byte(`{"seq":1}`)))
		}
		time.Sleep(time.Second)
		must(home.Conn().Request("$JS.API.DIRECT.GET.S", []byte(`{"seq":1}`), 100*delay))
		queued := uint64(0)
		for _, m := range b.Nodes {
			queued += m.Node.Gateway.Status().Outbound[0].OutBytes
		}
		equal(t, "most answers are not made yet", queued < gets*size/2, true)
		for range gets {
			equal(t, "size", len(must(answers.NextMsg(timeout)).Data), size)
		}
	})
}
