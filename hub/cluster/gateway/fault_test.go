package gateway_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/routes"
	"petiole/internal/nats/broker"
)

// trickle is a network whose outgoing connections read 1,000 bytes a second.
type trickle struct{ routes.Network }

func (n trickle) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := n.Network.Dial(ctx, addr)
	return trickleConn{c}, err
}

type trickleConn struct{ net.Conn }

func (c trickleConn) Read(b []byte) (int, error) {
	time.Sleep(10 * time.Millisecond)
	return c.Conn.Read(b[:min(len(b), 10)])
}

// While another cluster's initial subscriptions are still arriving, a message reaches either all of
// that cluster's queue groups or none.
func TestNothingCrossesBeforeEnd(t *testing.T) {
	simulate(t, []string{"a1"}, func(t *testing.T, w *world) {
		var groups []func() int
		for i := range 10 {
			groups = append(groups, w.nodes["a1"].listen("line", "x", fmt.Sprint("q", i)))
		}
		rest()
		b := w.start("b1", func(o *gateway.Options) { o.Network = trickle{o.Network} })
		for range 100 {
			b.acc.Publish("x", "", nil, nil)
			pass(10 * time.Millisecond)
		}
		first := groups[0]()
		equal(t, first > 0, true, "messages cross in the end")
		for _, count := range groups[1:] {
			equal(t, count(), first, "messages of a group")
		}
	})
}

func TestUnknownAccount(t *testing.T) {
	simulate(t, []string{"a1", "b1"}, func(t *testing.T, w *world) {
		for range 3 {
			w.nodes["b1"].Direct("a", "STRANGE", &broker.Msg{Subject: []byte("x")})
		}
		rest()
		equal(t, w.nodes["a1"].Status().Inbound[0].Dropped, 3, "dropped")
	})
}

func TestRefusals(t *testing.T) {
	type edit = func(*gateway.Options)
	for want, c := range map[string]struct{ a, b edit }{
		"user or password is wrong":       {a: func(o *gateway.Options) { o.User, o.Password = "gw", "secret" }},
		"reject_unknown_cluster":          {a: func(o *gateway.Options) { o.RejectUnknown = true }},
		`belongs to cluster "a"`:          {b: func(o *gateway.Options) { o.Remotes[0].Name, o.RejectUnknown = "z", true }},
		`nodes belong to cluster "b"`:     {a: func(o *gateway.Options) { o.Cluster, o.Remotes = "b", nil }},
		"the port of `cluster { listen }": {b: func(o *gateway.Options) { o.Remotes[0].Routes[0].Addr = "a1:6222" }},
		"`tls` fits at both ends":         {a: func(o *gateway.Options) { o.TLS = func() *tls.Config { return &tls.Config{} } }},
	} {
		simulate(t, nil, func(t *testing.T, w *world) {
			a, b := w.start("a1", c.a), w.start("b1", c.b)
			rest()
			mentions(t, b.Status().Missing, want)
			equal(t, len(a.Clusters())+len(b.Clusters()), 0, want)
		})
	}
}

func TestNewLoginExcludesClusters(t *testing.T) {
	simulate(t, nil, func(t *testing.T, w *world) {
		login := func(o *gateway.Options) { o.User, o.Password = "gw", "old" }
		a, b := w.start("a1", login), w.start("b1", login)
		rest()
		equal(t, len(a.Status().Inbound), 1, "before")
		a.SetLogins("gw", "new", nil)
		pass(3 * time.Second)
		equal(t, len(a.Status().Inbound), 0, "with the old login")
		equal(t, len(a.Status().Outbound), 0, "to the discovered cluster")
		b.SetLogins("gw", "new", nil)
		pass(3 * time.Second)
		equal(t, len(a.Status().Inbound)+len(b.Status().Inbound), 2, "with the new login")
	})
}

// The connection that a node has dialled to a configured cluster outlasts a change of its own login.
func TestOneWayGatewayIsReported(t *testing.T) {
	simulate(t, nil, func(t *testing.T, w *world) {
		login := func(o *gateway.Options) { o.User, o.Password = "gw", "old" }
		a, b := w.start("a1", login), w.start("b1", login)
		pass(time.Minute)
		equal(t, len(b.Status().Troubles), 0, "before")
		b.SetLogins("gw", "new", nil)
		pass(time.Minute)
		equal(t, len(b.Status().Missing), 0, "missing clusters")
		equal(t, len(b.Status().Troubles), 1, "with different logins")
		a.SetLogins("gw", "new", nil)
		pass(time.Minute)
		equal(t, len(a.Status().Troubles)+len(b.Status().Troubles), 0, "with the new login")
	})
}

// A discovered cluster without a login of its own would accept any call.
func TestFirstLoginExcludesOpenClusters(t *testing.T) {
	simulate(t, []string{"a1", "b1"}, func(t *testing.T, w *world) {
		a := w.nodes["a1"]
		equal(t, len(a.Status().Outbound), 1, "before")
		a.SetLogins("gw", "new", nil)
		pass(time.Minute)
		equal(t, len(a.Status().Inbound)+len(a.Status().Outbound), 0, "without the login")
	})
}

// Two single hubs, which have no routes, connect through a gateway with TLS and a password.
func TestSecuredSingleHubs(t *testing.T) {
	web := httptest.NewTLSServer(nil) // the server is only used for its certificate
	web.Close()
	config := &tls.Config{Certificates: web.TLS.Certificates, RootCAs: x509.NewCertPool(), ServerName: "example.com", ClientAuth: tls.RequireAnyClientCert}
	config.RootCAs.AddCert(web.Certificate())
	simulate(t, nil, func(t *testing.T, w *world) {
		secure := func(o *gateway.Options) {
			o.Mesh, o.User, o.Password, o.TLS = nil, "gw", "secret", func() *tls.Config { return config }
		}
		a, b := w.start("a1", secure), w.start("b1", secure)
		b.answer("line", "ask")
		rest()
		equal(t, a.ask("line", "ask"), "b1")
	})
}

// A node that is cut off from the other nodes of its cluster cannot forward messages to them. So
// the nodes of other clusters that have dialled it switch to another node.
func TestLeavesIsolatedNode(t *testing.T) {
	for _, lost := range [][]string{{"a2", "a3"}, {"a3"}} {
		simulate(t, []string{"a1", "b1"}, func(t *testing.T, w *world) {
			b := w.nodes["b1"]
			w.start("a2", nil)
			w.start("a3", nil).answer("line", "ask")
			pass(time.Second)
			equal(t, b.Status().Outbound[0].Node, "a1")
			w.Partition([]string{"a1"}, lost)
			pass(15 * time.Second)
			equal(t, b.ask("line", "ask"), "a3", "a1 has lost", lost)
			since := b.Status().Outbound[0].Since
			pass(time.Minute)
			equal(t, b.Status().Outbound[0].Since, since, "the connection stays")
		})
	}
}

// The account resolver may fail at first, so the gateway must look the account up again.
func TestLooksForAccountAgain(t *testing.T) {
	simulate(t, []string{"a1"}, func(t *testing.T, w *world) {
		var lookups atomic.Int32
		w.start("b1", func(o *gateway.Options) { o.Find = func(string) { lookups.Add(1) } })
		for round := range int32(2) {
			pass(11 * time.Second)
			for range 3 {
				w.nodes["a1"].Direct("b", "LATE", &broker.Msg{Subject: []byte("x")})
			}
			rest()
			equal(t, lookups.Load(), round+1, "lookups")
		}
	})
}
