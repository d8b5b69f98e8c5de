package router_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/nodetest"
)

// withAccounts enables JetStream for two accounts: for A with limits, and for B, which also imports
// A's JetStream API. The fourth node has no JetStream.
var withAccounts = nodetest.Options{Configure: func(i int, c *nodetest.Config) {
	c.Broker.SystemAccount = "SYS"
	for _, a := range []accounts.Account{
		{Name: "SYS"},
		{Name: "NONE"},
		{Name: "A", Exports: []accounts.Export{{Subject: "$JS.>", Service: true, Answers: accounts.Stream}}},
		{Name: "B", Imports: []accounts.Import{
			{Service: true, Account: "A", Subject: "$JS.API.>", To: "a.>"},
			{Service: true, Account: "A", Subject: "$JS.ACK.>"},
		}},
	} {
		c.Broker.Accounts = append(c.Broker.Accounts, broker.AccountOptions{Account: a})
		c.Broker.Users = append(c.Broker.Users, broker.User{Name: a.Name, Password: "secret", Account: a.Name})
	}
	c.Engine.Accounts = map[string]tenant.Limits{"A": {MaxStreams: 2, MaxStore: 10_000}, "B": {}}
	if i == 3 {
		c.Engine = nil
	}
}}

func as(account string) nats.Option { return nats.UserInfo(account, "secret") }

// consumeOne fetches and acknowledges a stream's next message, and returns its sequence.
func consumeOne(js jetstream.JetStream, stream string) uint64 {
	m := must(must(js.CreateOrUpdateConsumer(ctx, stream, jetstream.ConsumerConfig{Durable: "C"})).Next())
	check(m.DoubleAck(ctx))
	return seq(m)
}

func TestAccount_UsageCountsTheCluster(t *testing.T) {
	run(t, withAccounts, func(t *testing.T, r *rig) {
		js := r.js(0, as("A"))
		s := must(js.CreateStream(ctx, jetstream.StreamConfig{Name: "S", Replicas: 3, MaxBytes: 3200}))
		create(r.js(1, as("A")), "T", 1)
		create(r.js(1, as("B")), "S", 1)
		expect(t, r.js(2, as("A")), "STREAM.CREATE.U", `{"name":"U"}`, 10027)
		must(js.Publish(ctx, "S", make([]byte, 3000)))
		consumeOne(js, "S")
		time.Sleep(timeout) // wait until the nodes have exchanged their usage
		for i := range r.Nodes {
			info := must(r.js(i, as("A")).AccountInfo(ctx))
			equal(t, "usage", []any{info.Streams, info.Consumers, info.ReservedStore, info.Store}, []any{2, 1, 3200, 3 * must(s.Info(ctx)).State.Bytes})
		}
		_, err := js.Publish(ctx, "T", make([]byte, 3000))
		equal(t, fmt.Sprint("over the limit: ", err), errors.Is(err, &jetstream.APIError{ErrorCode: 10002}), true)

		done := make(chan error)
		r.Nodes[2].Engine.PurgeAccount("A", func(err error) { done <- err })
		check(<-done)
		equal(t, "A's streams", ask[api.StreamNamesResponse](js, "STREAM.NAMES", "").Streams, "[]")
		expect(t, r.js(0, as("B")), "STREAM.INFO.S", "", 0)
	})
}

func TestAccount_OnlySystemManagesTheCluster(t *testing.T) {
	run(t, withAccounts, func(t *testing.T, r *rig) {
		for _, op := range []string{"META.LEADER.STEPDOWN", "SERVER.REMOVE", "SERVER.EVACUATE"} {
			expect(t, r.js(0, as("A")), op, `{"peer":"n2"}`, 10003)
			expect(t, r.js(0, as("NONE")), op, `{"peer":"n2"}`, 10039)
		}
		sys, node := r.js(0, as("SYS")), r.Nodes[0].Node.Cluster
		expect(t, sys, "INFO", "", 10039)
		old := node.MetaLeader()
		expect(t, sys, "META.LEADER.STEPDOWN", "", 0)
		r.Await("another node leads", func() bool { return node.MetaLeader() != old && node.MetaLeader() != "" })
		expect(t, sys, "SERVER.REMOVE", "", 10003)
		expect(t, sys, "SERVER.REMOVE", `{"peer":"nobody"}`, 10044)
		expect(t, sys, "SERVER.EVACUATE", `{"peer":"n2"}`, 0)
		r.Kill(2)
		expect(t, sys, "SERVER.REMOVE", `{"peer":"n2"}`, 0)
		r.Await("two nodes are left", func() bool { return node.MetaInfo().Size == 2 })
	})
}

func TestAccount_ImportsAndNodesWithoutJetStream(t *testing.T) {
	run(t, withAccounts, func(t *testing.T, r *rig) {
		bare := r.Add()
		r.Ready()
		expect(t, r.js(bare, as("NONE")), "INFO", "", 10039)
		expect(t, r.js(bare, as("SYS")), "META.LEADER.STEPDOWN", "", 0)
		for _, name := range []string{"A", "B"} {
			js := r.js(bare, as(name))
			create(js, name, 3)
			publish(js, name, len(r.Nodes))
		}
		for i := range r.Nodes {
			own := r.js(i, as("B"))
			equal(t, "own stream", consumeOne(own, "B"), i+1)
			equal(t, "imported stream", consumeOne(must(jetstream.NewWithAPIPrefix(own.Conn(), "a")), "A"), i+1)
		}
	})
}

func TestAccount_ClusterWithoutJetStream(t *testing.T) {
	run(t, nodetest.Options{Configure: func(_ int, c *nodetest.Config) { c.Engine = nil }}, func(t *testing.T, r *rig) {
		_, err := r.js(0).AccountInfo(ctx)
		equal(t, "account info", err, jetstream.ErrJetStreamNotEnabled)
	})
}
