package router_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	engine "petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/nodetest"
)

// guestImportsAPI lets the account GUEST use the JetStream of HOST.
func guestImportsAPI(_ int, c *nodetest.Config) {
	c.Broker.Users = []broker.User{{Name: "host", Password: "p", Account: "HOST"}, {Name: "guest", Password: "p", Account: "GUEST"}}
	c.Broker.Accounts = []broker.AccountOptions{
		{Name: "HOST", Exports: []accounts.Export{{Subject: "$JS.API.>", Service: true, Answers: accounts.Stream}}},
		{Name: "GUEST", Imports: []accounts.Import{{Account: "HOST", Subject: "$JS.API.>", To: "host.>", Service: true}}},
	}
}

// farPuller is a client that reaches the consumer through a gateway, an import or both.
type farPuller struct {
	way, prefix string
	nc          *nats.Conn
}

func (p farPuller) pull() *nats.Subscription {
	inbox := must(p.nc.SubscribeSync(nats.NewInbox()))
	check(p.nc.PublishRequest(p.prefix+".CONSUMER.MSG.NEXT.S.C", inbox.Subject, nil))
	time.Sleep(100 * delay)
	return inbox
}

func TestPulls_ThroughGatewaysAndImports(t *testing.T) {
	run(t, nodetest.Options{Name: "a", Gateways: []string{"b"}, Configure: guestImportsAPI}, func(t *testing.T, a *rig) {
		b := &rig{nodetest.Start(t, nodetest.Options{Name: "b", Nodes: 1, Gateways: []string{"a"}, Net: a.net, Configure: guestImportsAPI}), a.net}
		awaitGateways(1, a, b)
		for _, m := range append(b.Nodes, a.Nodes...) {
			m.Engine.SetAccount("HOST", &engine.AccountLimits{})
		}
		host, guest := nats.UserInfo("host", "p"), nats.UserInfo("guest", "p")
		js := a.js(2, host)
		expect(t, js, "STREAM.CREATE.S", `{"name":"S","num_replicas":3,"placement":{"preferred":"a1"}}`, 0)
		c := must(js.CreateConsumer(ctx, "S", jetstream.ConsumerConfig{Durable: "C", AckWait: time.Hour}))
		pullers := []farPuller{{"import", "host", a.Connect(2, guest)}, {"gateway", "$JS.API", b.Connect(0, host)}, {"both", "host", b.Connect(0, guest)}}

		for _, p := range pullers {
			check(p.pull().Unsubscribe())
			time.Sleep(100 * delay)
			publish(js, "S", 1)
			time.Sleep(100 * delay)
			equal(t, p.way+": messages left by an abandoned pull", must(c.Info(ctx)).NumPending, 1)
			_, err := p.pull().NextMsg(timeout)
			equal(t, p.way+": next pull", err, nil)
		}

		endsPulls := func(what string, event func()) {
			var inboxes []*nats.Subscription
			for _, p := range pullers {
				inboxes = append(inboxes, p.pull())
			}
			event()
			for i, inbox := range inboxes {
				m, err := inbox.NextMsg(timeout)
				equal(t, fmt.Sprint(pullers[i].way, ": 409 after ", what), err == nil && m.Header.Get("Status") == "409", true)
			}
		}
		endsPulls("a step-down", func() { expect(t, js, "STREAM.LEADER.STEPDOWN.S", `{"placement":{"preferred":"a0"}}`, 0) })
		endsPulls("the death of the leader, which b has dialled", func() { a.kill(0) })
	})
}

func TestPulls_AbandonedDuringAnElection(t *testing.T) {
	twoClusters(t, nodetest.Options{Nodes: 1}, func(t *testing.T, a, b *rig) {
		js := a.js(0)
		expect(t, js, "STREAM.CREATE.S", `{"name":"S","num_replicas":3,"placement":{"preferred":"a1"}}`, 0)
		c := must(js.CreateConsumer(ctx, "S", jetstream.ConsumerConfig{Durable: "C", AckWait: time.Hour}))
		publish(js, "S", 1)
		far := farPuller{prefix: "$JS.API", nc: b.Connect(0)}
		a.kill(1)
		a.kill(2)
		check(far.pull().Unsubscribe())
		time.Sleep(100 * delay)
		a.Restart(1)
		a.Leader("S")
		time.Sleep(100 * delay)
		equal(t, "messages left", must(c.Info(ctx)).NumPending, 1)
	})
}
