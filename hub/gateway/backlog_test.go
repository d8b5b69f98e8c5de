package gateway_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petiole/hub/gateway"
	"petiole/internal/broker"
)

func TestBlockedStreamDelaysNothingElse(t *testing.T) {
	simulate(t, []string{"a1"}, func(t *testing.T, w *world) {
		a, b := w.nodes["a1"], w.start("b1", small)
		blocked, release := context.WithCancel(t.Context())
		defer release()
		var got atomic.Int32
		b.acc.Claim("blocked", "BLOCKED", 1, func(*broker.Msg) {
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

// flood publishes messages of 4,000 bytes as fast as the node reads them. It does without nats.go,
// whose locks stop the simulated time while it is held back.
func (n *node) flood(subject string, count int) {
	c, err := n.srv.InProcessConn()
	check(n.t, err)
	n.t.Cleanup(func() { c.Close() })
	go io.Copy(io.Discard, c)
	io.WriteString(c, `CONNECT {"verbose":false}`+"\r\n")
	for range count {
		fmt.Fprintf(c, "PUB %s 4000\r\n%s\r\n", subject, make([]byte, 4000))
	}
}

// Whatever is slow, the publisher in the other cluster waits for it.
func TestSlowReceiversLoseNothing(t *testing.T) {
	const count = 2000 // eight times MaxPending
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
				at.acc.Claim("x.*", "X", 1, func(*broker.Msg) {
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

// A connection outlasts a cut of the write deadline. After a longer one its queue counts as dropped.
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
