package link

import (
	"context"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"petiole/sync/frame"
)

// nodes are hubs with one sink and one keyring, and the default timing.
type nodes struct {
	*rig
	hubs []*Hub
	urls []string
}

func simulateNodes(t *testing.T, test func(*testing.T, *nodes)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &nodes{rig: newRigWithoutHub(t)}
		c.net = newNetwork(t)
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
	c.stream.addN(1, 10)
	until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == c.stream.DurableState().Last })
	return time.Since(start)
}

// kill stops a node without telling its edges.
func (c *nodes) kill(url string) {
	h := c.hubs[slices.Index(c.urls, url)]
	h.sock.Close()
	h.Close()
}

// elsewhere counts the packets that the second and third node have sent.
func (c *nodes) elsewhere() int {
	return c.net.from(c.hubs[1].Addr()).packets + c.net.from(c.hubs[2].Addr()).packets
}

func TestFailover(t *testing.T) {
	for _, rtt := range []time.Duration{2 * time.Millisecond, 100 * time.Millisecond} {
		simulateNodes(t, func(t *testing.T, c *nodes) {
			c.net.setDelay(rtt / 2)
			e := c.connect(t)
			for range 2 {
				time.Sleep(7 * time.Second)
				c.kill(e.Status().URL)
				took := c.send(t, e)
				if t.Logf("round trip %v: %v", rtt, took); took > 3*time.Second {
					t.Error("that is more than 3 s")
				}
			}
			inOrder(t, c.sink.seqs("PLANT"), 1, 3)
		})
	}
}

func TestLearnedNodesAreStored(t *testing.T) {
	simulateNodes(t, func(t *testing.T, c *nodes) {
		// The certificate names the configured host, and not the learned ones.
		authority := func(o *EdgeOptions) { o.Config.TLS = ClientTLS{CAFile: filepath.Join(c.hubDir, HubCertFile)} }
		e := c.connect(t, authority)
		c.hubs[0].SetNodes([]string{c.urls[0], "http://invalid", c.urls[2]})
		until(t, "the change to arrive", func() bool { return slices.Equal(e.Status().LearnedURLs, c.urls[2:]) })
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
		before, _ := c.net.total()
		const pings = 10
		time.Sleep(pings * DefaultPing)
		if after, _ := c.net.total(); after-before > 2*pings {
			t.Errorf("%d packets in the time of %d pings", after-before, pings)
		}
	})
}

func TestSlowLineKeepsItsNode(t *testing.T) {
	simulateNodes(t, func(t *testing.T, c *nodes) {
		c.net.setDelay(time.Second)
		e := c.connect(t)
		for range 10 {
			c.send(t, e)
		}
		if n := c.elsewhere(); n > 0 || e.Status().Connects != 1 {
			t.Errorf("other nodes sent %d packets; status %+v", n, e.Status())
		}
	})
}

// A line that pauses before each reading costs a few attempts, and then none.
func TestPausingLineKeepsItsNode(t *testing.T) {
	simulateNodes(t, func(t *testing.T, c *nodes) {
		e := c.connect(t)
		var attempts uint64
		for i := range 10 {
			if time.Sleep(10 * time.Second); i == 4 {
				attempts = e.Status().Attempts
			}
			c.net.blackhole.Store(true)
			time.AfterFunc(2*time.Second, func() { c.net.blackhole.Store(false) })
			c.send(t, e)
		}
		if st := e.Status(); attempts == 0 || st.Attempts != attempts || st.Connects != 1 {
			t.Errorf("%d attempts after four pauses; status after ten %+v", attempts, st)
		}
	})
}

// An older edge offers anew within a second however often the leader changes. It computes its
// delay as exporter.wait does.
func TestMovedForOlderEdges(t *testing.T) {
	x, older := &exporter{e: &Edge{}}, &edgeConn{}
	x.e.conf.Timing.defaults()
	var delay time.Duration
	for range 20 {
		fe := older.compatible(frame.Error{Code: frame.CodeMoved}, false)
		if delay = x.wait(&fe, delay); delay > time.Second {
			t.Fatalf("an idle export waits %v", delay)
		}
	}
	fe := older.compatible(frame.Error{Code: frame.CodeMoved}, true)
	if delay = x.wait(&fe, 0); delay > 100*time.Millisecond {
		t.Errorf("a busy export waits %v", delay)
	}
}

// The hub may end an offer between its answer and the first batch. Its reason decides on the delay.
func TestOfferEndsBeforeItsStream(t *testing.T) {
	simulateNodes(t, func(t *testing.T, c *nodes) {
		e := c.connect(t)
		r := &run{x: e.exports[0], s: e.session}
		r.ctx, r.cancel = context.WithCancelCause(t.Context())
		r.cancel(&frame.Error{Code: frame.CodeMoved})
		if _, err := r.replay(c.stream, nil); codeOf(err) != frame.CodeMoved {
			t.Errorf("the run ends with %v", err)
		}
	})
}
