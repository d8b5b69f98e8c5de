package routes

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/nats/broker"
	"petiole/internal/testkit/simnet"
)

// raw connects a client without nats.go, whose mutexes would stop the simulated clock under
// backpressure.
func (n *simNode) raw(user string) net.Conn {
	c, err := n.o.Broker.InProcessConn()
	is(n.t, err, nil)
	n.t.Cleanup(func() { c.Close() })
	bufio.NewReader(c).ReadString('\n') // skip the server's INFO line
	fmt.Fprintf(c, `CONNECT {"user":%q,"pass":"p","verbose":false}`+"\r\n", user)
	return c
}

// flood publishes numbered messages of 4,000 bytes as fast as the node reads them.
func (n *simNode) flood(count int, subject func(i int) string) {
	c := n.raw("line")
	go io.Copy(io.Discard, c)
	for i := range count {
		fmt.Fprintf(c, "PUB %s %d 4000\r\n%s\r\n", subject(i), i, make([]byte, 4000))
	}
}

func only(subject string) func(int) string { return func(int) string { return subject } }

// count counts an account's messages on a subject.
func (n *simNode) count(account, subject string) *atomic.Uint64 {
	var got atomic.Uint64
	n.acc.Named(account).Handle(subject, func(*broker.Msg) { got.Add(1) })
	is(n.t, n.Settle(n.t.Context()), nil)
	return &got
}

// inOrder returns a handler that calls wait, and then counts the message if its number is higher
// than that of the previous one.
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
	const count = 2000 // the messages add up to eight times MaxPending
	// When flood returns, more than c.arrived messages have arrived, which shows that the publisher was slowed
	// down. A run of 100 may be sent before its pause returns, and 15 such runs fit into the receiver's queues.
	for _, c := range []struct {
		streams, run int
		arrived      uint64
	}{{1, 1, count / 2}, {20, 1, count / 2}, {20, 100, count / 10}, {500, 1, count / 2}} {
		simulate(t, func(t *testing.T, _ *simnet.Network, a, b, _ *simNode) {
			var got atomic.Uint64
			disk := time.Tick(5 * time.Millisecond)
			for i := range c.streams {
				b.acc.SubscribeLeader(strconv.Itoa(i), strconv.Itoa(i), 1, inOrder(&got, func() { <-disk }))
			}
			is(t, b.Settle(t.Context()), nil)
			a.flood(count, func(i int) string { return strconv.Itoa(i / c.run % c.streams) })
			equal(t, got.Load() > c.arrived, true)
			pass(10 * time.Second)
			equal(t, got.Load(), count)
		})
	}
}

// The server's own messages are not subject to backpressure. If their stream is blocked, they wait
// in its queue, and delay no other messages.
func TestBlockedStreamDelaysNothingElse(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Network, a, b, _ *simNode) {
		blocked, release := context.WithCancel(t.Context())
		defer release()
		var got, other atomic.Uint64
		b.acc.SubscribeLeader("blocked", "BLOCKED", 1, inOrder(&got, func() { <-blocked.Done() }))
		b.acc.SubscribeLeader("other", "OTHER", 1, inOrder(&other, func() {}))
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
		equal(t, got.Load(), 100)
	})
}

// A receiver that reads nothing blocks its publishers until the write deadline. After that, the
// messages that do not fit its queue are dropped and counted.
func TestStuckReceiverLosesItsExcess(t *testing.T) {
	for _, kind := range []string{"stream", "node"} {
		simulate(t, func(t *testing.T, _ *simnet.Network, a, b, _ *simNode) {
			const count = 1000
			blocked, release := context.WithCancel(t.Context())
			defer release()
			var got atomic.Uint64
			if handler := inOrder(&got, func() { <-blocked.Done() }); kind == "stream" {
				b.acc.SubscribeLeader("x", "X", 1, handler)
			} else {
				b.acc.Handle("x", handler)
			}
			is(t, b.Settle(t.Context()), nil)
			go a.flood(count, only("x"))
			pass(9 * time.Second)
			equal(t, a.peer("b").sent.Msgs.Load() < count/2, true)
			equal(t, a.Status().Dropped, 0)
			pass(5 * time.Second)
			release()
			pass(time.Second)
			equal(t, got.Load() < count/2, true)
			equal(t, got.Load()+a.Status().Dropped, count)
		})
	}
}

func TestBurstLosesNothing(t *testing.T) {
	simulate(t, func(t *testing.T, network *simnet.Network, a, b, _ *simNode) {
		const publishers, each = 40, 100 // the messages add up to sixteen times MaxPending
		big, small := b.count("LINE", "big"), b.count("OFFICE", "small")
		network.Slow("a", "b", 200*time.Millisecond) // slow the route so much that the burst lasts longer than the write deadline
		var wg sync.WaitGroup
		for range publishers {
			wg.Go(func() { a.flood(each, only("big")) })
		}
		quiet, backlog := a.client("office"), 0
		for range 100 {
			began := time.Now()
			is(t, quiet.Publish("small", nil), nil)
			is(t, quiet.FlushWithContext(second(t)), nil)
			equal(t, time.Since(began), 0)
			time.Sleep(100 * time.Millisecond)
			backlog = max(backlog, a.peer("b").out[messages].Pending())
		}
		wg.Wait()
		pass(5 * time.Second)
		equal(t, []uint64{big.Load(), small.Load(), a.Status().Dropped}, []uint64{publishers * each, 100, 0})
		equal(t, backlog < 4*a.o.MaxPending, true)
	})
}

// An internal handler must not block. So when its messages pile up, backpressure applies to the
// client whose requests cause them.
func TestHandlersSlowTheirClients(t *testing.T) {
	simulate(t, func(t *testing.T, network *simnet.Network, a, b, _ *simNode) {
		const count = 10_000
		got, backlog := b.count("LINE", "out"), 0
		network.Slow("a", "b", 20*time.Millisecond)
		a.acc.Handle("in", func(m *broker.Msg) {
			a.acc.Publish("out", "", nil, m.Data)
			backlog = max(backlog, a.peer("b").out[messages].Pending())
		})
		a.flood(count, only("in"))
		pass(5 * time.Second)
		equal(t, got.Load(), count)
		equal(t, backlog < 20<<20, true)
	})
}

// A response of many messages is sent at the speed of the requesting client at another node. A
// slower wildcard subscriber at a third node does not slow it down.
func TestSlowReaderPacesItsAnswer(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Network, a, b, c *simNode) {
		const count, size = 100, 100_000
		reader := b.raw("line")
		io.WriteString(reader, "SUB box 1\r\n")
		io.WriteString(c.raw("line"), "SUB > 1\r\n")
		pass(time.Second)
		var sent atomic.Int64
		go func() {
			for p := a.acc.NewPublisher(); sent.Load() < count && p.Await([]byte("box"), t.Context().Done()); sent.Add(1) {
				p.Publish("box", "", nil, make([]byte, size))
				p.Flush()
			}
		}()
		began := time.Now()
		for read := range int64(count) {
			time.Sleep(50 * time.Millisecond)
			equal(t, sent.Load()-read < count/4, true)
			_, err := io.CopyN(io.Discard, reader, size)
			is(t, err, nil)
		}
		equal(t, time.Since(began) < 6*time.Second, true)
	})
}

// Clients that change their subscriptions without pause are slowed down until the other nodes have
// applied the changes.
func TestInterestStaysWithinItsWindow(t *testing.T) {
	simulate(t, func(t *testing.T, network *simnet.Network, a, b, _ *simNode) {
		const pairs = 10_000
		network.Slow("a", "b", 50*time.Millisecond)
		c, lag := a.raw("line"), uint64(0)
		go io.Copy(io.Discard, c)
		for i := range pairs {
			fmt.Fprintf(c, "SUB in.%d 1\r\nUNSUB 1\r\n", i)
			applied := b.peer("a").applied.Load()
			lag = max(lag, a.peer("b").feed.Sent.Load()-applied)
		}
		equal(t, lag < 2*interestWindow, true)
	})
}

func TestWaitingMessagesFollowTheLeader(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Network, a, b, c *simNode) {
		blocked, release := context.WithCancel(t.Context())
		defer release()
		var stored, heard atomic.Uint64
		b.acc.SubscribeLeader("s", "S", 1, func(*broker.Msg) { <-blocked.Done() })
		c.acc.Handle("s", func(*broker.Msg) { heard.Add(1) })
		pass(time.Second)
		a.flood(10, func(int) string { return "s" })
		pass(time.Second)
		c.acc.SubscribeLeader("s", "S", 2, inOrder(&stored, func() {}))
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
			b.acc.SubscribeLeader(strconv.Itoa(i), strconv.Itoa(i), 1, func(*broker.Msg) { <-blocked.Done() })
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

// Each node republishes into a slow stream of the other, so the two streams' queues wait for each
// other.
func TestCrossedRepublishingLosesNothing(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Network, a, b, _ *simNode) {
		const count = 800
		var got atomic.Uint64
		data := make([]byte, 40_000)
		for n, other := range map[*simNode]string{a: "b", b: "a"} {
			n.acc.SubscribeLeader(n.Name(), n.Name(), 1, func(*broker.Msg) {
				time.Sleep(5 * time.Millisecond)
				got.Add(1)
			})
			n.acc.Handle("from."+n.Name(), func(*broker.Msg) {
				time.Sleep(time.Millisecond) // publish slowly enough for the route to keep up
				n.acc.Publish(other, "", nil, data)
			})
		}
		pass(time.Second)
		go a.flood(count, only("from.a"))
		go b.flood(count, only("from.b"))
		pass(9 * time.Second) // this wait is shorter than the write deadline
		equal(t, got.Load(), 2*count)
	})
}

// A stream's leadership moves to another node and back, so the stream's queues on the two nodes
// pass messages to each other. No message may be lost.
func TestReturningLeaderLosesNothing(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Network, a, b, _ *simNode) {
		const count = 40
		var got atomic.Uint64
		lead := func(n *simNode, term uint64, delay time.Duration) {
			n.acc.SubscribeLeader("s", "S", term, func(*broker.Msg) {
				time.Sleep(delay)
				got.Add(1)
			})
			is(t, n.Settle(t.Context()), nil)
		}
		burst := func(n *simNode) {
			for range count {
				n.acc.Publish("s", "", nil, make([]byte, 70_000))
				pass(5 * time.Millisecond)
			}
		}
		lead(a, 1, 300*time.Millisecond)
		burst(b)
		lead(b, 2, 600*time.Millisecond)
		burst(a)
		lead(a, 3, 0)
		pass(5 * time.Second) // this wait is shorter than the write deadline
		equal(t, got.Load(), 2*count)
	})
}
