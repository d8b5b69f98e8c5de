package gateway_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/routes"
	"petiole/internal/nats/broker"
)

func TestBlockedStreamDelaysNothingElse(t *testing.T) {
	simulate(t, []string{"a1"}, func(t *testing.T, w *world) {
		a, b := w.nodes["a1"], w.start("b1", small)
		blocked, release := context.WithCancel(t.Context())
		defer release()
		var got atomic.Int32
		b.acc.SubscribeLeader("blocked", "BLOCKED", 1, func(*broker.Msg) {
			<-blocked.Done()
			got.Add(1)
		})
		b.claim("other", "OTHER")
		b.answer("line", "core")
		pass(3 * time.Second)
		for range 100 {
			a.acc.Publish("blocked", "", nil, make([]byte, 50<<10))
		}
		equal(t, a.ask("line", "other")+a.ask("line", "core"), "b1b1")
		release()
		rest()
		equal(t, got.Load(), 100)
	})
}

func small(o *gateway.Options) { o.MaxPending = 1 << 20 }

// flood publishes messages of 4,000 bytes as fast as the node reads them. It avoids nats.go, whose
// mutexes would stop the simulated clock under backpressure.
func (n *node) flood(subject string, count int) {
	n.floodEach(count, func(int) string { return subject })
}

func (n *node) floodEach(count int, subject func(i int) string) {
	c, err := n.srv.InProcessConn()
	check(n.t, err)
	n.t.Cleanup(func() { c.Close() })
	go io.Copy(io.Discard, c)
	io.WriteString(c, `CONNECT {"verbose":false}`+"\r\n")
	for i := range count {
		fmt.Fprintf(c, "PUB %s 4000\r\n%s\r\n", subject(i), make([]byte, 4000))
	}
}

// A publisher in another cluster is slowed down by every kind of slow receiver, so no message is
// lost.
func TestSlowReceiversLoseNothing(t *testing.T) {
	const count = 2000 // the messages add up to eight times MaxPending
	for _, slow := range []string{"line", "stream", "stream behind a route", "route"} {
		simulate(t, nil, func(t *testing.T, w *world) {
			w.routeBacklog = 1 << 20
			at, b := w.start("a1", small), w.start("b1", small)
			pass(time.Second)
			if strings.HasSuffix(slow, "route") {
				at = w.start("a2", small)
			}
			var got atomic.Int32
			if strings.HasPrefix(slow, "stream") {
				at.acc.SubscribeLeader("x.*", "X", 1, func(*broker.Msg) {
					time.Sleep(10 * time.Millisecond)
					got.Add(1)
				})
			} else {
				at.acc.Handle("x.*", func(*broker.Msg) { got.Add(1) })
			}
			pass(time.Second)
			switch slow {
			case "line":
				w.Slow("b1", "a1", 400*time.Millisecond)
			case "route":
				w.Slow("a1", "a2", 400*time.Millisecond)
			}
			b.flood("x.y", count)
			equal(t, got.Load() > count/2, true, slow, "holds the publisher back", got.Load())
			pass(10 * time.Second)
			equal(t, got.Load(), count, slow)
		})
	}
}

// A gateway connection survives a network partition that lasts no longer than the write deadline.
// After a longer partition, the connection's queued messages count as dropped.
func TestCutLosesMessagesOnlyAfterTheDeadline(t *testing.T) {
	const count = 1000
	for _, cut := range []time.Duration{9 * time.Second, 20 * time.Second} {
		simulate(t, []string{"a1"}, func(t *testing.T, w *world) {
			got, b := w.nodes["a1"].listen("line", "x", ""), w.start("b1", small)
			rest()
			w.Partition(as, bs)
			go b.flood("x", count)
			pass(cut)
			w.Heal()
			pass(10 * time.Second)
			lost, dropped := count-got(), b.Status().Outbound[0].Dropped
			equal(t, []bool{lost > 0, dropped > 100}, []bool{cut > 10*time.Second, cut > 10*time.Second}, cut, lost, dropped)
		})
	}
}

// Messages cross a gateway and then a route. The route is so slow that a single wait for it lasts
// longer than the write deadline. No message may be lost.
func TestSlowSecondHopLosesNothing(t *testing.T) {
	const count = 700
	for _, stream := range []bool{false, true} {
		simulate(t, nil, func(t *testing.T, w *world) {
			w.routeBacklog = 2 << 20
			w.start("a1", small)
			b := w.start("b1", small)
			pass(time.Second)
			at := w.start("a2", small)
			var got atomic.Int32
			if count := func(*broker.Msg) { got.Add(1) }; stream {
				at.acc.SubscribeLeader("x", "X", 1, count)
			} else {
				at.acc.Handle("x", count)
			}
			at.acc.Handle("local", func(*broker.Msg) {})
			pass(time.Second)
			w.Slow("a1", "a2", 2*time.Second)
			for range 60 {
				w.nodes["a1"].acc.Publish("local", "", nil, make([]byte, 64<<10))
			}
			b.flood("x", count)
			pass(2 * time.Minute)
			equal(t, got.Load(), count, stream)
		})
	}
}

// The gateway connection is so slow that a single buffered write lasts longer than the write
// deadline. No message may be lost.
func TestThinLineLosesNothing(t *testing.T) {
	const count = 300
	simulate(t, []string{"a1"}, func(t *testing.T, w *world) {
		got := w.nodes["a1"].listen("line", "x", "")
		b := w.start("b1", func(o *gateway.Options) { o.MaxPending, o.Network = 1<<20, bufferedNetwork{o.Network} })
		rest()
		b.flood("x", count)
		pass(2 * time.Minute)
		equal(t, got(), count)
	})
}

// bufferedNetwork dials connections that carry 16 KB a second. As with a socket, a write unblocks
// only when much of the buffer is free.
type bufferedNetwork struct{ routes.Network }

func (n bufferedNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := n.Network.Dial(ctx, addr)
	return &bufferedConn{Conn: c}, err
}

type bufferedConn struct {
	net.Conn
	buffer []byte
}

func (c *bufferedConn) Write(b []byte) (int, error) {
	if c.buffer = append(c.buffer, b...); len(b) >= 4000 && len(c.buffer) < 256<<10 {
		return len(b), nil
	}
	for piece := range slices.Chunk(c.buffer, 4000) {
		time.Sleep(time.Duration(len(piece)) * time.Second / 16000)
		if _, err := c.Conn.Write(piece); err != nil {
			return 0, err
		}
	}
	c.buffer = nil
	return len(b), nil
}

// Each cluster republishes into a slow stream of the other, so the two streams' queues wait for
// each other.
func TestCrossedRepublishingLosesNothing(t *testing.T) {
	simulate(t, []string{"a1", "b1"}, func(t *testing.T, w *world) {
		const count = 800
		a, b := w.nodes["a1"], w.nodes["b1"]
		var got atomic.Int32
		data := make([]byte, 40_000)
		for n, other := range map[*node]string{a: "b1", b: "a1"} {
			n.acc.SubscribeLeader(n.name, n.name, 1, func(*broker.Msg) {
				time.Sleep(5 * time.Millisecond)
				got.Add(1)
			})
			n.acc.Handle("from."+n.name, func(*broker.Msg) {
				time.Sleep(time.Millisecond) // publish slowly enough for the gateway to keep up
				n.acc.Publish(other, "", nil, data)
			})
		}
		rest()
		go a.flood("from.a1", count)
		go b.flood("from.b1", count)
		pass(9 * time.Second) // this wait is shorter than the write deadline
		equal(t, got.Load(), 2*count)
	})
}

// A burst of one account's messages fills the route to a hung node. Only that account has to wait,
// and its messages are neither reordered nor lost.
func TestFullRouteDelaysNoOtherAccount(t *testing.T) {
	const count = 2000
	simulate(t, nil, func(t *testing.T, w *world) {
		w.routeBacklog = 1 << 20
		a, b := w.start("a1", small), w.start("b1", small)
		pass(time.Second)
		var got, sent atomic.Int32
		hung, resume := context.WithCancel(t.Context())
		defer resume()
		w.start("a2", small).acc.Handle("x.*", func(m *broker.Msg) {
			if <-hung.Done(); string(m.Subject) == fmt.Sprint("x.", got.Load()) {
				got.Add(1)
			}
		})
		a.answer("office", "core")
		pass(time.Second)
		go b.floodEach(count, func(i int) string {
			sent.Add(1)
			return fmt.Sprint("x.", i)
		})
		pass(3 * time.Second)
		equal(t, b.ask("office", "core"), "a1")
		equal(t, sent.Load() < count/2, true, "the publisher waits", sent.Load())
		resume()
		pass(10 * time.Second)
		equal(t, got.Load(), count)
	})
}
