package router_test

import (
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/nodetest"
)

func TestTags_ChooseTheFirstClusterThatSuits(t *testing.T) {
	tagged := func(tags ...[]string) func(int, *nodetest.Config) {
		return func(i int, c *nodetest.Config) { c.Node.Cluster.Tags = tags[i] }
	}
	run(t, nodetest.Options{Name: "a", Gateways: []string{"b", "c"}, Configure: tagged(nil, nil, []string{"ssd"})}, func(t *testing.T, a *rig) {
		other := func(name string, tags ...[]string) *rig {
			return &rig{nodetest.Start(t, nodetest.Options{Name: name, Nodes: len(tags), Gateways: []string{"a"}, Net: a.net, Configure: tagged(tags...)}), a.net}
		}
		both := []string{"ssd", "far"}
		awaitGateways(2, a, other("b", both), other("c", both, both))
		js := a.js(0)
		for _, c := range []struct{ name, config, home string }{
			{"OWN", `"placement":{"tags":["ssd"]}`, "a"},
			{"FIRST", `"placement":{"tags":["far"]}`, "b"},
			{"ENOUGH", `"placement":{"tags":["ssd"]},"num_replicas":2`, "c"},
		} {
			equal(t, c.name, ask[api.StreamCreateResponse](js, "STREAM.CREATE."+c.name, `{"name":"`+c.name+`",`+c.config+`}`).Cluster.Name, c.home)
		}
		expect(t, js, "STREAM.CREATE.X", `{"name":"X","placement":{"tags":["none"]}}`, 10005)
		expect(t, js, "STREAM.CREATE.X", `{"name":"X","placement":{"cluster":"a","tags":["far"]}}`, 10005)
		a.Stop(2)
		a.Await("the node is offline", func() bool { return len(a.Nodes[0].Node.Mesh.Peers())+len(a.Nodes[1].Node.Mesh.Peers()) == 2 })
		expect(t, js, "STREAM.CREATE.X", `{"name":"X","placement":{"tags":["ssd"]}}`, 10005)
	})
}
