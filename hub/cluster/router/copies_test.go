package router_test

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	engine "petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/nodetest"
)

// messages waits one second, and then returns the number of messages in a stream.
func messages(js jetstream.JetStream, stream string) uint64 {
	time.Sleep(time.Second)
	return must(js.Stream(ctx, stream)).CachedInfo().State.Msgs
}

func TestCopies_ThroughChangesOfLeader(t *testing.T) {
	for retention, keeps := range map[string]uint64{"limits": 1, "workqueue": 0} {
		t.Run(retention, func(t *testing.T) {
			run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
				js, sent := r.js(0), uint64(0)
				expect(t, js, "STREAM.CREATE.O", `{"name":"O","num_replicas":3,"retention":"`+retention+`"}`, 0)
				expect(t, js, "STREAM.CREATE.C", `{"name":"C","num_replicas":3,"sources":[{"name":"O"}]}`, 0)
				step := func(what string, outage time.Duration) {
					r.Leader("O")
					r.Leader("C")
					publish(js, "O", 3)
					sent += 3
					time.Sleep(outage)
					equal(t, "copied after "+what, messages(js, "C"), sent)
					equal(t, "kept after "+what, messages(js, "O"), keeps*sent)
				}
				step("the start", 0)
				for _, name := range []string{"O", "C"} {
					publish(js, "O", 1) // not acknowledged yet
					sent++
					expect(t, js, "STREAM.LEADER.STEPDOWN."+name, "", 0)
					step("a step-down of "+name, time.Second) // a request to the old leader may have to time out

					leader := r.Leader(name)
					js = r.js(leader + 1)
					publish(js, "O", 1)
					sent++
					r.kill(leader)
					step("a kill of "+name, 4*time.Second) // the feed first has to miss the dead leader's heartbeat
					r.Restart(leader)
					r.Ready()
				}
				expect(t, js, "STREAM.DELETE.C", "", 0)
				time.Sleep(time.Second)
				equal(t, "consumers", must(js.Stream(ctx, "O")).CachedInfo().State.Consumers, 0)
			})
		})
	}
}

// guestImportsOrigins lets the account GUEST mirror or source the streams of the account HOST, but
// not call STREAM.INFO for them.
func guestImportsOrigins(i int, c *nodetest.Config) {
	guestImportsAPI(i, c)
	c.Broker.Accounts = []broker.AccountOptions{
		{Name: "HOST", Exports: []accounts.Export{
			{Subject: "$JS.API.CONSUMER.>", Service: true}, {Subject: "$JS.FC.>", Service: true}, {Subject: "to.guest.>"},
		}},
		{Name: "GUEST", Imports: []accounts.Import{
			{Account: "HOST", Subject: "$JS.API.CONSUMER.>", To: "$JS.host.API.CONSUMER.>", Service: true},
			{Account: "HOST", Subject: "$JS.FC.>", Service: true},
			{Account: "HOST", Subject: "to.guest.>"},
		}},
	}
}

func TestCopies_ThroughGatewaysAndImports(t *testing.T) {
	run(t, nodetest.Options{Name: "a", Gateways: []string{"b"}, Configure: guestImportsOrigins}, func(t *testing.T, a *rig) {
		b := &rig{nodetest.Start(t, nodetest.Options{Name: "b", Nodes: 1, Gateways: []string{"a"}, Net: a.net, Configure: guestImportsOrigins}), a.net}
		awaitGateways(1, a, b)
		for _, m := range append(b.Nodes, a.Nodes...) {
			m.Engine.SetAccount("HOST", &engine.AccountLimits{})
			m.Engine.SetAccount("GUEST", &engine.AccountLimits{})
		}
		host, guest := nats.UserInfo("host", "p"), nats.UserInfo("guest", "p")
		const external = `,"external":{"api":"$JS.host.API","deliver":"to.guest"}`
		for name, c := range map[string]struct {
			js       jetstream.JetStream
			external string
		}{"IMPORT": {a.js(0, guest), external}, "GATEWAY": {b.js(0, host), ""}, "BOTH": {b.js(0, guest), external}} {
			js, mirror := a.js(2, host), "M_"+name
			expect(t, js, "STREAM.CREATE."+name, `{"name":"`+name+`","num_replicas":3,"retention":"workqueue"}`, 0)
			publish(js, name, 2)
			expect(t, c.js, "STREAM.CREATE."+mirror, `{"name":"`+mirror+`","mirror":{"name":"`+name+`"`+c.external+`}}`, 0)
			equal(t, name+": copied", messages(c.js, mirror), 2)
			expect(t, js, "STREAM.LEADER.STEPDOWN."+name, "", 0)
			publish(js, name, 1)
			equal(t, name+": copied after a step-down", messages(c.js, mirror), 3)
			equal(t, name+": kept", messages(js, name), 0)
			expect(t, c.js, "STREAM.DELETE."+mirror, "", 0)
			time.Sleep(time.Second)
			equal(t, name+": consumers", must(js.Stream(ctx, name)).CachedInfo().State.Consumers, 0)
		}
	})
}
