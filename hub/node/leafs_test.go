package node_test

import (
	"fmt"
	"strings"
	"testing"

	"petiole/hub/node/nodetest"
	"petiole/internal/compat/leafnode"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/simnet"
)

func TestLeafs_OneNodeTakesACluster(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := nodetest.Start(t, nodetest.Options{Net: simnet.New()})
		claim := func(node int, cluster, name string, limit int) (func(), error) {
			return c.Nodes[node].Node.Leafs.Claim(t.Context(), leafnode.Info{Account: "A", Cluster: cluster, Name: name}, limit)
		}
		granted := func(node int, cluster, name string, limit int) func() {
			t.Helper()
			release, err := claim(node, cluster, name, limit)
			if err != nil {
				t.Fatal(err)
			}
			return release
		}
		refused := func(node int, cluster, name string, limit int, want string) {
			t.Helper()
			if _, err := claim(node, cluster, name, limit); err == nil || !strings.Contains(err.Error(), want) {
				t.Fatalf("got %v, want %q", err, want)
			}
		}
		first := granted(1, "shop", "a", 0)
		refused(0, "shop", "b", 0, "which is n1")
		excluded := func(want string) {
			t.Helper()
			if got := fmt.Sprint(c.Nodes[0].Node.Leafs.Excluded(), c.Nodes[2].Node.Leafs.Excluded()); got != want {
				t.Fatalf("excluded: %s, want %s", got, want)
			}
		}
		excluded("[{b A n1}] []")
		refused(2, "shop", "b", 0, "which is n1")
		excluded("[] [{b A n1}]")
		second := granted(1, "shop", "b", 2)
		excluded("[] []")
		refused(2, "other", "c", 2, leafnode.ErrAccountFull.Error())
		first()
		second()
		granted(0, "shop", "b", 1)()

		results := make(chan error)
		for node := range 3 {
			go func() {
				_, err := claim(node, "race", c.Nodes[node].Name, 0)
				results <- err
			}()
		}
		winners := 0
		for range 3 {
			if <-results == nil {
				winners++
			}
		}
		if winners > 1 {
			t.Errorf("%d nodes have accepted the same cluster", winners)
		}
	})
}
