package router_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/nodetest"
)

// twoClusters runs a test on two clusters, "a" and "b", that a gateway connects. The options o
// apply to cluster b.
func twoClusters(t *testing.T, o nodetest.Options, test func(t *testing.T, a, b *rig)) {
	run(t, nodetest.Options{Name: "a", Gateways: []string{"b"}}, func(t *testing.T, a *rig) {
		o.Name, o.Gateways, o.Net = "b", []string{"a"}, a.net
		b := &rig{nodetest.Start(t, o), a.net}
		awaitGateways(1, a, b)
		test(t, a, b)
	})
}

func awaitGateways(n int, rigs ...*rig) {
	for _, r := range rigs {
		for _, m := range r.Nodes {
			r.Await("the gateways have changed", func() bool { return len(m.Node.Gateway.Clusters()) == n })
		}
	}
}

func TestGateways_StreamIsReachableFromAllClusters(t *testing.T) {
	twoClusters(t, nodetest.Options{}, func(t *testing.T, a, b *rig) {
		const far = `{"name":"FAR","num_replicas":3,"allow_direct":true,"placement":{"cluster":"b"}}`
		create(a.js(0), "NEAR", 1)
		for i := range a.Nodes {
			js := a.js(i)
			expect(t, js, "STREAM.CREATE.FAR", far, 0)
			publish(js, "FAR", 1)
			s := must(js.Stream(ctx, "FAR"))
			equal(t, "cluster", s.CachedInfo().Cluster.Name, "b")
			equal(t, "direct get", must(s.GetLastMsgForSubject(ctx, "FAR")).Sequence, i+1)
			equal(t, "consumed", consumeOne(js, "FAR"), i+1)
			equal(t, "listed", len(ask[api.StreamListResponse](js, "STREAM.LIST", "").Streams), 2)
			expect(t, js, "STREAM.UPDATE.FAR", far, 0)
			expect(t, js, "STREAM.LEADER.STEPDOWN.FAR", "", 0)
			expect(t, js, "STREAM.CREATE.FAR", `{"name":"FAR"}`, 10058)
			expect(t, js, "STREAM.CREATE.X", `{"name":"X","subjects":["FAR"]}`, 10065)
			expect(t, js, "STREAM.UPDATE.NEAR", `{"name":"NEAR","subjects":["FAR"]}`, 10065)
			expect(t, js, "STREAM.CREATE.X", `{"name":"X","placement":{"cluster":"c"}}`, 10005)
		}
		expect(t, a.js(0), "STREAM.DELETE.FAR", "", 0)
		expect(t, b.js(0), "STREAM.INFO.FAR", "", 10059)
		equal(t, "created again in", create(a.js(1), "FAR", 1).CachedInfo().Cluster.Name, "a")
	})
}

func TestGateways_CutHarmsNeitherCluster(t *testing.T) {
	twoClusters(t, nodetest.Options{Nodes: 1}, func(t *testing.T, a, b *rig) {
		ja, jb := a.js(0), b.js(0)
		create(jb, "FAR", 1)
		a.net.Partition([]string{"a0", "a1", "a2"}, []string{"b0"})
		awaitGateways(0, a, b)
		equal(t, "missing", ask[api.StreamListResponse](ja, "STREAM.LIST", "").Missing, "[FAR]")
		expect(t, ja, "STREAM.INFO.FAR", "", 10118)
		expect(t, ja, "STREAM.CREATE.FAR", `{"name":"FAR"}`, 10058)
		sa, sb := create(ja, "BOTH", 1), create(jb, "BOTH", 1)
		a.net.Heal()
		awaitGateways(1, a, b)
		expect(t, ja, "STREAM.INFO.FAR", "", 0)
		publish(ja, "BOTH", 1)
		publish(jb, "BOTH", 2)
		equal(t, "messages", []uint64{must(sa.Info(ctx)).State.Msgs, must(sb.Info(ctx)).State.Msgs}, "[1 2]")
		equal(t, "names", ask[api.StreamNamesResponse](ja, "STREAM.NAMES", "").Streams, "[BOTH FAR]")
	})
}

func TestGateways_SmallClusters(t *testing.T) {
	for name, c := range map[string]struct {
		configure func(int, *nodetest.Config)
		home      string
	}{
		"without JetStream": {func(_ int, c *nodetest.Config) { c.Engine = nil }, "a"},
		"without a mesh":    {func(_ int, c *nodetest.Config) { c.Node.Mesh.Listen, c.Node.Mesh.Routes = "", nil }, "b"},
	} {
		t.Run(name, func(t *testing.T) {
			twoClusters(t, nodetest.Options{Nodes: 1, Configure: c.configure}, func(t *testing.T, a, b *rig) {
				equal(t, "home", create(b.js(0), "S", 1).CachedInfo().Cluster.Name, c.home)
				for i, r := range []*rig{a, b} {
					publish(r.js(0), "S", 1)
					equal(t, "consumed", consumeOne(r.js(0), "S"), i+1)
				}
			})
		})
	}
}

func TestGateways_RestartedNodeAwaitsTheCatalogs(t *testing.T) {
	twoClusters(t, nodetest.Options{Nodes: 1}, func(t *testing.T, a, b *rig) {
		create(b.js(0), "FAR", 1)
		a.net.Slow("a2", "b0", 300*time.Millisecond)
		restarted := func() jetstream.JetStream {
			a.Stop(2)
			a.Restart(2)
			return a.js(2)
		}
		expect(t, restarted(), "STREAM.INFO.FAR", "", 0)
		equal(t, "names", ask[api.StreamNamesResponse](restarted(), "STREAM.NAMES", "").Streams, "[FAR]")
		equal(t, "home", create(restarted(), "FAR", 1).CachedInfo().Cluster.Name, "b")
		expect(t, restarted(), "STREAM.DELETE.FAR", "", 0)
	})
}

func TestGateways_NodeWithoutJetStream(t *testing.T) {
	secondIsBare := func(i int, c *nodetest.Config) {
		if i == 1 {
			c.Engine = nil
		}
	}
	twoClusters(t, nodetest.Options{Nodes: 1, Configure: secondIsBare}, func(t *testing.T, a, b *rig) {
		js := b.js(b.Add())
		b.Ready()
		awaitGateways(1, b)
		for _, m := range a.Nodes {
			expect(t, a.js(0), "STREAM.CREATE."+m.Name, fmt.Sprintf(`{"name":%[1]q,"placement":{"preferred":%[1]q}}`, m.Name), 0)
			began := time.Now()
			expect(t, js, "STREAM.INFO."+m.Name, "", 0)
			equal(t, "passed on without a pause", time.Since(began) < 20*delay, true)
		}
		create(js, "OWN", 1)
		b.kill(0)
		time.Sleep(timeout) // wait until the gateway connections have moved to the remaining node
		awaitGateways(1, a)
		expect(t, js, "STREAM.INFO.OWN", "", 10118)
		expect(t, js, "STREAM.DELETE.OWN", "", 10118)
	})
}
