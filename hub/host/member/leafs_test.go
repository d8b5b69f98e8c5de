package member_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/nodetest"
	"petiole/internal/testkit/simnet"
	"petiole/sync/leafnode"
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

func TestLeafs_ClusterWithSeveralLogins(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := nodetest.Start(t, nodetest.Options{Net: simnet.New()})
		for _, n := range c.Nodes {
			n.Node.Leafs.Serve(nil, nil)
		}
		join := func(node int, server leafnode.Info) func() {
			release, err := c.Nodes[node].Node.Leafs.Claim(t.Context(), server, 0)
			if err != nil {
				t.Fatal(err)
			}
			return release
		}
		join(0, leafnode.Info{User: "u0", Cluster: "shop", Name: "a", Domain: "leeds"})
		for _, second := range []struct {
			node   int
			server leafnode.Info
			want   string
		}{
			{1, leafnode.Info{Cluster: "shop", Name: "b", Domain: "leeds"}, "[shop] [shop]"},
			{0, leafnode.Info{Cluster: "shop", Name: "b", Domain: "leeds"}, "[] []"},
			{1, leafnode.Info{Cluster: "shop", Name: "b"}, "[shop] [shop]"},
			{1, leafnode.Info{Cluster: "shop", Name: "b", Domain: "york"}, "[] []"},
			{1, leafnode.Info{Cluster: "shop", Name: "a"}, "[] []"},
			{1, leafnode.Info{Cluster: "shop", Name: "b", Account: "B"}, "[] []"},
			{1, leafnode.Info{Cluster: "york", Name: "b"}, "[] []"},
		} {
			second.server.User = "u1"
			release := join(second.node, second.server)
			time.Sleep(5 * time.Second)
			if got := fmt.Sprint(c.Nodes[0].Node.Leafs.Split(), c.Nodes[1].Node.Leafs.Split()); got != second.want {
				t.Errorf("%+v: got %s", second, got)
			}
			release()
		}
	})
}
