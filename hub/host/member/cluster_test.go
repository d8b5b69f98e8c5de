package member_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/nodetest"
	"petiole/internal/testkit/simnet"
)

func rest(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// twoClusters starts the clusters n and s with two nodes each, joined by gateways.
func twoClusters(t *testing.T, configure func(*nodetest.Config)) (n, s *nodetest.Cluster) {
	network := simnet.New()
	start := func(name, other string) *nodetest.Cluster {
		return nodetest.Start(t, nodetest.Options{Name: name, Nodes: 2, Net: network, Gateways: []string{other}, Configure: func(_ int, c *nodetest.Config) { configure(c) }})
	}
	n, s = start("n", "s"), start("s", "n")
	rest(3 * time.Second)
	return n, s
}

func limitTo(o *broker.Options, conns int) {
	o.Users = []broker.User{{Name: "u", Password: "p", Account: "A"}}
	o.Accounts = []broker.AccountOptions{{Name: "A", MaxConn: conns}}
}

func TestConnectionLimitCountsEverywhere(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var options []broker.Options
		n, s := twoClusters(t, func(c *nodetest.Config) {
			limitTo(&c.Broker, 3)
			options = append(options, c.Broker)
		})
		nodes := slices.Concat(n.Nodes, s.Nodes)
		var conns []*nats.Conn
		connect := func(m *nodetest.Member) {
			if nc, err := nats.Connect("", nats.InProcessServer(m.Broker), nats.UserInfo("u", "p"), nats.NoReconnect()); err == nil {
				conns = append(conns, nc)
				t.Cleanup(nc.Close)
			}
			rest(200 * time.Millisecond)
		}
		expect := func(when string, want int) {
			t.Helper()
			if conns = slices.DeleteFunc(conns, (*nats.Conn).IsClosed); len(conns) != want {
				t.Fatalf("%s: %d clients, want %d", when, len(conns), want)
			}
		}
		for _, m := range slices.Concat(nodes, nodes) {
			connect(m)
			rest(10 * time.Second) // long enough for the nodes to repeat their reports of client counts
		}
		expect("at login", 3)

		n.Kill(0)
		rest(10 * time.Second)
		expect("after a kill", 2)
		connect(nodes[3])
		expect("in the place of a dead node's client", 3)

		for i, m := range nodes[1:] {
			limitTo(&options[i+1], 2)
			if err := m.Broker.Reload(options[i+1]); err != nil {
				t.Fatal(err)
			}
		}
		rest(10 * time.Second)
		expect("after lowering the limit", 2)
	})
}

func TestQueueSharesAreEqual(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const each, share = 5, 1000 // with these numbers, a deviation of 20 % from an equal share is six standard deviations, so chance does not fail the test
		c := nodetest.Start(t, nodetest.Options{Net: simnet.New()})
		var members []*nats.Subscription
		for node := range c.Nodes {
			nc := c.Connect(node)
			for range each {
				sub, _ := nc.QueueSubscribeSync("work", "g")
				members = append(members, sub)
			}
			rest(time.Second)
		}
		for node := range c.Nodes {
			nc := c.Connect(node)
			for range each * share {
				nc.Publish("work", nil)
			}
		}
		rest(time.Second)
		var got []int
		for _, sub := range members {
			n, _, _ := sub.Pending()
			got = append(got, n)
		}
		if slices.Min(got) < share*80/100 || slices.Max(got) > share*120/100 {
			t.Errorf("the members got %v", got)
		}
	})
}
