package router_test

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/nodetest"
)

// No node applies or forwards an acknowledgement that is meant for another JetStream domain. The
// mutant "foreignack" makes this test fail.
func TestForeignAcknowledgement(t *testing.T) {
	o := nodetest.Options{Configure: func(_ int, c *nodetest.Config) { c.Broker.Domain, c.Engine.Server.Domain = "hq", "hq" }}
	run(t, o, func(t *testing.T, r *rig) {
		s := must(r.js(0).CreateStream(ctx, jetstream.StreamConfig{Name: "W", Replicas: 3, Retention: jetstream.WorkQueuePolicy}))
		publish(r.js(0), "W", 1)
		reply := must(must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C"})).Next()).Reply()
		ack := func(node int, domain string) error {
			_, err := r.js(node).Conn().Request(strings.Replace(reply, "ACK.", "ACK."+domain+".hash.", 1), nil, timeout)
			return err
		}
		for i := range r.Nodes {
			equal(t, "another domain", ack(i, "OTHER"), nats.ErrNoResponders)
			equal(t, "a server without a domain", ack(i, "_"), nats.ErrNoResponders)
		}
		equal(t, "messages", must(s.Info(ctx)).State.Msgs, 1)
		check(ack(r.Leader("W")+1, "hq"))
		equal(t, "messages after the acknowledgement", must(s.Info(ctx)).State.Msgs, 0)
	})
}
