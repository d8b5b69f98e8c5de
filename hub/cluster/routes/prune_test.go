package routes

import (
	"fmt"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/simnet"
)

func routesTo(names string) (list []Route) {
	for _, name := range names {
		list = append(list, Route{Addr: string(name) + ":6222"})
	}
	return list
}

func peerCounts(nodes ...*simNode) (counts string) {
	for _, n := range nodes {
		counts += fmt.Sprint(len(n.Peers()))
	}
	return counts
}

func TestRemovedRoutes(t *testing.T) {
	for _, c := range []struct {
		name    string
		routes  [3]string // the routes of a, b and c after their reloads
		members []string
		peers   string
	}{
		{"one leaves", [3]string{"ab", "ab", "c"}, nil, "110"},
		{"all part", [3]string{"", "", ""}, nil, "000"},
		{"the peer lists them", [3]string{"ab", "ab", "abc"}, nil, "222"},
		{"a seed ties them", [3]string{"b", "", "b"}, nil, "222"},
		{"the meta group ties them", [3]string{"", "", ""}, []string{"a", "b", "c"}, "222"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := simnet.New()
				var nodes []*simNode
				for _, name := range "abc" {
					nodes = append(nodes, boot(t, network, string(name), func(o *Options) { o.Members = func() []string { return c.members } }))
				}
				pass(time.Second)
				for i, n := range nodes {
					n.seen()
					n.SetRoutes(routesTo(c.routes[i]))
					pass(100 * time.Millisecond)
				}
				pass(3 * time.Second)
				equal(t, peerCounts(nodes...), c.peers)
				pass(3 * time.Minute)
				equal(t, peerCounts(nodes...), c.peers)
				if c.peers == "222" {
					equal(t, nodes[0].seen(), nil) // the node has not seen another node go down, not even for a moment
				}
				for _, n := range nodes {
					n.SetRoutes(routesTo("abc"))
				}
				pass(3 * time.Second)
				equal(t, peerCounts(nodes...), "222")
			})
		})
	}
}

func TestRemovingADeadSeedSplitsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := simnet.New()
		seeded := func(o *Options) { o.Routes = routesTo("a") }
		a, b, c := boot(t, network, "a", seeded), boot(t, network, "b", seeded), boot(t, network, "c", seeded)
		pass(time.Second)
		a.Close()
		pass(time.Second)
		b.seen()
		b.SetRoutes(nil)
		pass(3 * time.Minute)
		equal(t, peerCounts(b, c), "11")
		equal(t, b.seen(), nil)
	})
}

func TestNewLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := simnet.New()
		login := func(password string) func(*Options) {
			return func(o *Options) { o.User, o.Password = "r", password }
		}
		a, b := boot(t, network, "a", login("old")), boot(t, network, "b", login("old"))
		pass(time.Second)
		a.SetLogin("r", "new")
		b.SetLogin("r", "new")
		c, d := boot(t, network, "c", login("new")), boot(t, network, "d", login("old"))
		pass(3 * time.Second)
		equal(t, peerCounts(a, b, c, d), "2220")
	})
}

// Only the seed a is configured, so b and c must discover each other again.
func TestNewLoginExcludesNodes(t *testing.T) {
	for _, old := range []string{"old", ""} {
		synctest.Test(t, func(t *testing.T) {
			network := simnet.New()
			seeded := func(o *Options) { o.User, o.Password, o.Routes = old, old, []Route{{Addr: "a:6222"}} }
			a, b, c := boot(t, network, "a", seeded), boot(t, network, "b", seeded), boot(t, network, "c", seeded)
			pass(time.Second)
			a.seen()
			a.SetLogin(old, old)
			pass(time.Second)
			equal(t, a.seen(), nil)
			for i, want := range []string{"011", "110", "222"} {
				[]*simNode{a, b, c}[i].SetLogin("r", "new")
				pass(10 * time.Second)
				equal(t, peerCounts(a, b, c), want)
			}
		})
	}
}

func TestSilentConnectionsGiveWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := simnet.New()
		a := boot(t, network, "a", func(o *Options) { o.Routes = nil })
		for range 600 {
			conn, err := network.Host("b").Dial(t.Context(), "a:6222")
			is(t, err, nil)
			defer func(c net.Conn) { c.Close() }(conn)
			synctest.Wait()
		}
		b := boot(t, network, "b")
		pass(500 * time.Millisecond)
		equal(t, peerCounts(a, b), "11")
	})
}
