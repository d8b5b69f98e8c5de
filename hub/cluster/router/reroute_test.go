package router_test

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/internal/nats/broker"
	"petiole/internal/testkit/nodetest"
)

// An engine gets a request just after its node has lost the leadership, and returns the request to
// the router. The request then reaches the new leader before the subscription to its inbox does.
// The response must still arrive.
func TestReroute_LosesNoAnswer(t *testing.T) {
	const admitted = 0x80 // the flag with which a queue passes a request to the engine
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		create(r.js(0), "S", 3)
		publish(r.js(0), "S", 1)
		leader := r.Leader("S")
		former, asker := r.Nodes[(leader+1)%3].Broker.Account(), (leader+2)%3
		nc := r.Connect(asker)
		r.net.Slow(r.Nodes[asker].Name, r.Nodes[leader].Name, 100*delay)
		inbox := must(nc.SubscribeSync(nats.NewInbox()))
		check(nc.Flush())
		former.Direct(&broker.Msg{
			Subject: []byte("$JS.API.STREAM.PURGE.S"), Reply: []byte(inbox.Subject), Hops: admitted,
			Client: &broker.ClientInfo{Account: former.Name(), Server: r.Nodes[asker].Name},
		})
		answer := string(must(inbox.NextMsg(timeout)).Data)
		equal(t, answer, strings.Contains(answer, `"purged":1`), true)
	})
}
