package link

import (
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/testwait"
	"petiole/sync/auth"
)

// nodes is a simulated cluster: several hubs that share their streams and certificates, and use the
// default timeouts.
type nodes struct {
	*rig
	hubs []*Hub
	urls []string
}

func simulateNodes(t *testing.T, test func(*testing.T, *nodes)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &nodes{rig: newRigWithoutHub(t)}
		for i, name := range []string{"a", "b", "c"} {
			c.startHub(t, []string{anyPort, "127.0.0.2:0", "127.0.0.3:0"}[i], func(h *HubConfig) { h.Name, h.Clustered, h.Timing = name, true, Timing{} })
			c.hubs, c.urls = append(c.hubs, c.hub), append(c.urls, c.url())
		}
		for _, h := range c.hubs {
			h.SetNodes(c.urls)
		}
		test(t, c)
	})
}

// connect starts an edge that is configured with the first node only.
func (c *nodes) connect(t *testing.T, mods ...func(*EdgeOptions)) *Edge {
	t.Helper()
	e := c.edge(t, c.urls[0], func(o *EdgeOptions) {
		o.Config.Timing = Timing{}
		for _, mod := range mods {
			mod(o)
		}
	})
	c.send(t, e)
	return e
}

// send adds a message and returns how long its acknowledgement took.
func (c *nodes) send(t *testing.T, e *Edge) time.Duration {
	t.Helper()
	start := time.Now()
	c.stream.AddN(1, 10)
	testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == c.stream.DurableState().Last })
	return time.Since(start)
}

// kill stops a node without telling its edges.
func (c *nodes) kill(url string) {
	h := c.hubs[slices.Index(c.urls, url)]
	h.listener.Close()
	h.Close()
}

// elsewhere counts the packets that the second and third node have sent.
func (c *nodes) elsewhere() int {
	return c.net.Packets(c.hubs[1].Addr(), c.hubs[2].Addr())
}

func TestFailover(t *testing.T) {
	for _, rtt := range []time.Duration{2 * time.Millisecond, 100 * time.Millisecond} {
		simulateNodes(t, func(t *testing.T, c *nodes) {
			c.net.SetDelay(rtt / 2)
			e := c.connect(t)
			for range 2 {
				time.Sleep(7 * time.Second)
				c.kill(e.Status().URL)
				took := c.send(t, e)
				if t.Logf("round trip %v: %v", rtt, took); took > 3*time.Second {
					t.Error("that is more than 3 s")
				}
			}
			linktest.InOrder(t, c.targets.Seqs("PLANT"), 1, 3)
		})
	}
}

func TestLearnedNodesAreStored(t *testing.T) {
	simulateNodes(t, func(t *testing.T, c *nodes) {
		// The certificate names the configured host, and not the learned ones.
		authority := func(o *EdgeOptions) { o.Config.TLS = auth.ClientTLS{CAFile: filepath.Join(c.hubDir, auth.HubCertFile)} }
		e := c.connect(t, authority)
		c.hubs[0].SetNodes([]string{c.urls[0], "http://invalid", c.urls[2]})
		testwait.Until(t, "the change to arrive", func() bool { return slices.Equal(e.Status().LearnedURLs, c.urls[2:]) })
		e.Close()
		c.kill(c.urls[0])
		if e = c.connect(t, authority); e.Status().HubName != "c" {
			t.Errorf("status %+v", e.Status())
		}
		e.Close()
		if got := c.edge(t, "quic://127.0.0.9:1", nil).Status().LearnedURLs; len(got) > 0 {
			t.Errorf("an edge that is configured for another hub still dials %v", got)
		}
	})
}

func TestIdleLinkToCluster(t *testing.T) {
	simulateNodes(t, func(t *testing.T, c *nodes) {
		c.connect(t)
		time.Sleep(time.Minute)
		before := c.net.Packets()
		const pings = 10
		time.Sleep(pings * DefaultPing)
		if after := c.net.Packets(); after-before > 2*pings {
			t.Errorf("%d packets in the time of %d pings", after-before, pings)
		}
	})
}

func TestSlowLineKeepsItsNode(t *testing.T) {
	simulateNodes(t, func(t *testing.T, c *nodes) {
		c.net.SetDelay(time.Second)
		e := c.connect(t)
		for range 10 {
			c.send(t, e)
		}
		if n := c.elsewhere(); n > 0 || e.Status().Connects != 1 {
			t.Errorf("other nodes sent %d packets; status %+v", n, e.Status())
		}
	})
}

// The network stalls for two seconds whenever the edge sends a message. The edge dials other nodes
// the first few times, then learns that its node is alive and stops doing so.
func TestPausingLineKeepsItsNode(t *testing.T) {
	simulateNodes(t, func(t *testing.T, c *nodes) {
		e := c.connect(t)
		var attempts uint64
		for i := range 10 {
			if time.Sleep(10 * time.Second); i == 4 {
				attempts = e.Status().Attempts
			}
			c.net.SetBlackhole(true)
			time.AfterFunc(2*time.Second, func() { c.net.SetBlackhole(false) })
			c.send(t, e)
		}
		if st := e.Status(); attempts == 0 || st.Attempts != attempts || st.Connects != 1 {
			t.Errorf("%d attempts after four pauses; status after ten %+v", attempts, st)
		}
	})
}

func TestMove(t *testing.T) {
	simulateNodes(t, func(t *testing.T, c *nodes) {
		e := c.connect(t)
		move := func(from, to int, insist bool, asked int, at string) {
			t.Helper()
			if n := c.hubs[from].Move(c.urls[to:to+1], 5, insist); n != asked {
				t.Errorf("%d edges were asked, want %d", n, asked)
			}
			for range 30 { // messages flow meanwhile
				c.send(t, e)
				time.Sleep(DefaultAttempt / 20)
			}
			if st := e.Status(); at != "" && (st.HubName != at || st.LastError != "") {
				t.Errorf("want the edge at %s without an error: %+v", at, st)
			}
		}
		move(0, 2, false, 1, "c")

		// An edge that cannot reach the other node keeps its connection. The hub asks it again only
		// if Move is called with insist.
		c.kill(c.urls[1])
		move(2, 1, false, 1, "c")
		move(2, 0, false, 0, "c")
		move(2, 0, true, 1, "a")
		if st := e.Status(); st.Connects != 3 {
			t.Errorf("%+v", st)
		}
		linktest.InOrder(t, c.targets.Seqs("PLANT"), 1, c.stream.DurableState().Last)
	})
}
