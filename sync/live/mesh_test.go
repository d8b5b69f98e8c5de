package live_test

import (
	"testing"

	"petiole/hub/cluster/routes"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/nodetest"
	"petiole/internal/testkit/simnet"
	"petiole/sync/live"
)

func init() {
	live.StartCluster = func(t *testing.T, routes *simnet.Network, domain string) (brokers []*broker.Server) {
		c := nodetest.Start(t, nodetest.Options{Net: routes, Configure: func(_ int, c *nodetest.Config) {
			c.Broker.Domain, c.Engine.Server.Domain = domain, domain
		}})
		for _, n := range c.Nodes {
			brokers = append(brokers, n.Broker)
		}
		return brokers
	}
	live.StartNode = func(t *testing.T, links *simnet.Network, name string, newBroker func(broker.Options) *broker.Server) *broker.Server {
		interest := routes.NewInterest()
		b := newBroker(broker.Options{ServerName: name, Interest: interest.Change})
		m := routes.New(routes.Options{
			Broker: b, Interest: interest, Name: name, ID: b.ID(),
			Network: links.Host(name), Listen: name + ":6222", Routes: []routes.Route{{Addr: "node0:6222"}},
		})
		live.Join(b, m, m.Serve)
		if err := m.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { m.Close() })
		return b
	}
}
