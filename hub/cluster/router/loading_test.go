package router_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/nodetest"
)

// withResolver configures account A on node 0 only. The other nodes load the account slowly, as
// from a resolver, and fail to while down is set. If bare is true, node 0 has no JetStream.
func withResolver(down *atomic.Bool, bare bool) nodetest.Options {
	account, limits := broker.AccountOptions{Name: "A"}, tenant.Limits{MaxConsumers: 1}
	return nodetest.Options{Configure: func(i int, c *nodetest.Config) {
		if bare {
			c.Node.Cluster.Nodes = []string{"n1", "n2"}
		}
		if i == 0 {
			c.Broker.Accounts, c.Broker.Users = []broker.AccountOptions{account}, []broker.User{{Name: "A", Password: "secret", Account: "A"}}
			if c.Engine.Accounts = map[string]tenant.Limits{"A": limits}; bare {
				c.Engine = nil
			}
			return
		}
		c.Node.Mesh.Find = func(name string) {
			if name == "A" && !down.Load() {
				time.Sleep(time.Second)
				c.Node.Engine.SetAccount(name, &limits)
				must(c.Node.Broker.SetAccount(account))
			}
		}
	}}
}

const onNode1 = `{"name":"S","placement":{"preferred":"n1"}}`

func TestLoading_RequestsWaitForTheAccount(t *testing.T) {
	for name, bare := range map[string]bool{"with JetStream": false, "without": true} {
		t.Run(name, func(t *testing.T) {
			run(t, withResolver(new(atomic.Bool), bare), func(t *testing.T, r *rig) {
				js := r.js(0, as("A"))
				expect(t, js, "STREAM.CREATE.S", onNode1, 0)
				must(js.Publish(ctx, "S", nil, jetstream.WithRetryAttempts(0)))
				r.Restart(1)
				r.Ready()
				equal(t, "consumed", consumeOne(js, "S"), 1)
				expect(t, js, "CONSUMER.CREATE.S.D", `{"stream_name":"S","config":{"durable_name":"D"}}`, 10026)
			})
		})
	}
}

func TestLoading_OutlastsTheResolversFailure(t *testing.T) {
	var down atomic.Bool
	down.Store(true)
	run(t, withResolver(&down, false), func(t *testing.T, r *rig) {
		js := r.js(0, as("A"))
		expect(t, js, "STREAM.CREATE.S", `{"name":"S","num_replicas":3,"placement":{"preferred":"n0"}}`, 0)
		expect(t, js, "STREAM.LEADER.STEPDOWN.S", "", 0)
		expect(t, js, "STREAM.INFO.S", "", 10008)
		down.Store(false)
		r.Await("all replicas have the account", func() bool { return r.Nodes[1].Engine.Serves("A") && r.Nodes[2].Engine.Serves("A") })
		publish(js, "S", 1)
	})
}
