package routes

import (
	"crypto/tls"
	"crypto/x509"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/simnet"
)

// behind returns the options of a node whose only route is a DNS name that resolves to the given
// hosts.
func behind(network *simnet.Network, name string, hosts ...string) func(*Options) {
	return func(o *Options) {
		o.Routes = []Route{{Addr: name + ":6222"}}
		network.Alias(name, hosts...)
	}
}

// One DNS name may resolve to all nodes. Reaching one of them must not end the search for the rest.
func TestNameOfSeveral(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, names := simnet.New(), []string{"a", "b", "c", "d"}
		var all []*simNode
		for _, name := range names {
			all = append(all, boot(t, network, name, behind(network, "nodes", names...)))
		}
		pass(time.Second)
		network.Partition(names[:2], names[2:])
		pass(2 * time.Minute)
		network.Heal()
		pass(20 * time.Second)
		for _, n := range all {
			equal(t, len(n.Peers()), 3)
		}
		network.Reset("a", "b")
		pass(time.Second)
		equal(t, len(all[0].Peers()), 3)
	})
}

func TestMajorityMeetsWithoutSeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := simnet.New()
		seed := func(o *Options) { o.Routes = o.Routes[:1] }
		_, b, _ := boot(t, network, "a", seed), boot(t, network, "b", seed), boot(t, network, "c", seed)
		pass(time.Second)
		network.Host("a").Kill()
		network.Host("c").Kill()
		pass(2 * time.Minute)
		equal(t, len(b.Status().Missing), 1)
		boot(t, network, "c", seed)
		pass(6 * time.Second)
		equal(t, len(b.Peers()), 1)
	})
}

// Nodes are discovered by IP address, but their certificate may name only the host in the
// configured route. They must still connect.
func TestDiscoveryWithTLS(t *testing.T) {
	web := httptest.NewTLSServer(nil) // the server is only used for its certificate, which names example.com
	web.Close()
	config := &tls.Config{Certificates: web.TLS.Certificates, RootCAs: x509.NewCertPool()}
	config.RootCAs.AddCert(web.Certificate())
	secure := func(o *Options) { o.TLS = func() *tls.Config { return config } }
	synctest.Test(t, func(t *testing.T) {
		network := simnet.New()
		var n *simNode
		for _, name := range []string{"a", "b", "c"} {
			n = boot(t, network, name, secure, behind(network, "example.com", "a"))
		}
		stranger := boot(t, network, "d", secure, behind(network, "other.test", "a"))
		pass(time.Second)
		equal(t, len(n.Peers()), 2)
		equal(t, len(stranger.Peers()), 0)
	})
}

// A connected node is not reported as missing, even if dialling works only from that node's side.
func TestConnectedIsNotMissing(t *testing.T) {
	simulate(t, func(t *testing.T, network *simnet.Network, a, _, _ *simNode) {
		boot(t, network, "d", func(o *Options) { o.Routes, o.Advertise = o.Routes[1:2], "d:1" })
		pass(time.Second)
		equal(t, len(a.Peers()), 3)
		equal(t, a.Status().Missing, nil)
	})
}

// Nodes that have stopped dialling each other reconnect as soon as their seed node announces their
// addresses again.
func TestSeedReintroducesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := simnet.New()
		seed := func(o *Options) { o.Routes = o.Routes[:1] }
		_, b, _ := boot(t, network, "a", seed), boot(t, network, "b", seed), boot(t, network, "c", seed)
		pass(time.Second)
		for i := range 5 { // repeat with different timing, to hit each phase of the retry loop
			network.Host("a").Kill()
			network.Partition([]string{"b"}, []string{"c"})
			pass(time.Duration(80+2*i) * time.Second)
			network.Heal()
			boot(t, network, "a", seed)
			pass(2 * time.Second)
			equal(t, len(b.Peers()), 2)
		}
	})
}

// A container returns with another address. No node is missing at the old one.
func TestMovedIsNotMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := simnet.New()
		seed := func(o *Options) { o.Routes = o.Routes[:1] }
		_, b, _ := boot(t, network, "a", seed), boot(t, network, "b", seed), boot(t, network, "c", seed)
		pass(time.Second)
		network.Host("c").Kill()
		pass(20 * time.Second)
		equal(t, len(b.Status().Missing), 1)
		boot(t, network, "d", func(o *Options) { o.Name, o.Routes = "c", o.Routes[:1] })
		pass(time.Second)
		equal(t, len(b.Peers()), 2)
		equal(t, b.Status().Missing, nil)
	})
}
