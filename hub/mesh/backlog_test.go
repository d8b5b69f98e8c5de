package mesh

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/broker"
	"petiole/internal/simnet"
)

// flood publishes numbered messages of 4,000 octets as fast as the node reads them.
func (n *simNode) flood(count int, subject func(i int) string) {
	c, err := n.o.Broker.InProcessConn()
	is(n.t, err, nil)
	n.t.Cleanup(func() { c.Close() })
	go io.Copy(io.Discard, c)
	io.WriteString(c, `CONNECT {"user":"line","pass":"p","verbose":false}`+"\r\n")
	for i := range count {
		fmt.Fprintf(c, "PUB %s %d 4000\r\n%s\r\n", subject(i), i, make([]byte, 4000))
	}
}

// inOrder returns a handler that calls wait, then counts a message if its number has risen.
func inOrder(got *atomic.Uint64, wait func()) broker.Handler {
	last := -1
	return func(m *broker.Msg) {
		wait()
		if i, _ := strconv.Atoi(string(m.Reply)); i > last {
			last = i
			got.Add(1)
		}
	}
}

func TestSlowStreamsLoseNothing(t *testing.T) {
	const count = 2000 // eight times MaxPending
	for _, c := range []struct{ streams, run int }{{1, 1}, {20, 1}, {20, 100}, {500, 1}} {
		simulate(t, func(t *testing.T, _ *simnet.Network, a, b, _ *simNode) {
			var got atomic.Uint64
			disk := time.Tick(5 * time.Millisecond)
			for i := range c.streams {
				b.acc.Claim(strconv.Itoa(i), strconv.Itoa(i), 1, inOrder(&got, func() { <-disk }))
			}
			is(t, b.Settle(t.Context()), nil)
			a.flood(count, func(i int) string { return strconv.Itoa(i / c.run % c.streams) })
			equal(t, got.Load() > count/2, true) // the publisher was held back
			pass(10 * time.Second)
			equal(t, got.Load(), count)
		})
	}
}

// The server's own messages cannot be held back. Their excess is dropped, and nothing else.
func TestBlockedStreamDelaysNothingElse(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Network, a, b, _ *simNode) {
		blocked, release := context.WithCancel(t.Context())
		defer release()
		var got, other atomic.Uint64
		b.acc.Claim("blocked", "BLOCKED", 1, inOrder(&got, func() { <-blocked.Done() }))
		b.acc.Claim("other", "OTHER", 1, inOrder(&other, func() {}))
		b.acc.Handle("core", b.sayName)
		a.acc.Handle("back", a.sayName)
		pass(time.Second)
		for i := range 100 {
			a.acc.Publish("blocked", strconv.Itoa(i), nil, make([]byte, 50<<10))
			pass(5 * time.Millisecond)
		}
		equal(t, a.ask("line", "core")+b.ask("line", "back"), "ba")
		p := a.acc.NewPublisher()
		equal(t, []bool{p.Congested("blocked"), p.Congested("other")}, []bool{true, false})
		began := time.Now()
		a.flood(1000, func(int) string { return "other" })
		equal(t, time.Since(began) < time.Second, true)
		pass(time.Second)
		equal(t, other.Load(), 1000)

		release()
		pass(time.Second)
		equal(t, p.Congested("blocked"), false)
		equal(t, got.Load() > 20 && got.Load() < 30, true) // MaxPending, and what came before the pause
		equal(t, got.Load()+a.peer("b").sent.Dropped.Load(), 100)
	})
}

func TestWaitingMessagesFollowTheLeader(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Network, a, b, c *simNode) {
		blocked, release := context.WithCancel(t.Context())
		defer release()
		var stored, heard atomic.Uint64
		b.acc.Claim("s", "S", 1, func(*broker.Msg) { <-blocked.Done() })
		c.acc.Handle("s", func(*broker.Msg) { heard.Add(1) })
		pass(time.Second)
		a.flood(10, func(int) string { return "s" })
		pass(time.Second)
		c.acc.Claim("s", "S", 2, inOrder(&stored, func() {}))
		pass(time.Second)
		release()
		pass(time.Second)
		equal(t, []uint64{stored.Load(), heard.Load()}, []uint64{9, 10})
	})
}

func TestBlockedStreamsShareOneWait(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Network, a, b, _ *simNode) {
		const streams = 10
		blocked, release := context.WithCancel(t.Context())
		defer release()
		for i := range streams {
			b.acc.Claim(strconv.Itoa(i), strconv.Itoa(i), 1, func(*broker.Msg) { <-blocked.Done() })
		}
		pass(time.Second)
		nc := a.client("line")
		for i := range streams {
			a.acc.Publish(strconv.Itoa(i), "", nil, make([]byte, 120<<10))
		}
		pass(time.Second)
		for i := range streams {
			is(t, nc.Publish(strconv.Itoa(i), nil), nil)
		}
		pass(3 * time.Second)
		is(t, nc.FlushWithContext(second(t)), nil)
	})
}
