package routes

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/testkit/simnet"
)

// A silent node counts as down, but its messages are kept until the write deadline.
func TestSessionOutlastsAPause(t *testing.T) {
	for name, pause := range map[string]func(*simnet.Network){
		"both ways": func(n *simnet.Network) { n.Partition([]string{"a"}, []string{"d"}) },
		"mute":      func(n *simnet.Network) { n.Cut("d", "a") },
		"deaf":      func(n *simnet.Network) { n.Cut("a", "d") },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, network *simnet.Network, a, _, _ *simNode) {
				var round atomic.Int32
				d := boot(t, network, "d", func(o *Options) { o.Hello = func() []byte { return fmt.Append(nil, round.Load()) } })
				pass(time.Second)
				got, session := d.count("LINE", "x"), a.peer("d")
				for i := range 2 {
					a.seen()
					d.seen()
					called := make(chan error, 1)
					go func() {
						_, err := a.Call(context.Background(), "d", "wait", nil)
						called <- err
					}()
					pause(network)
					for range 99 {
						a.acc.Publish("x", "", nil, make([]byte, 5000))
						pass(100 * time.Millisecond)
					}
					equal(t, len(a.Peers())+len(d.Peers()) < 6, true)
					round.Add(1)
					network.Heal()
					pass(time.Second)
					is(t, <-called, ErrUnknown)
					equal(t, a.seen(), []string{fmt.Sprint("d", i, "false"), fmt.Sprint("d", i+1, "true")})
					equal(t, d.seen(), []string{"a!false", "a!true"})
					equal(t, got.Load(), uint64(99*(i+1)))
					equal(t, a.peer("d") == session, true)
					equal(t, d.waiting.Load(), 0)
					_, err := a.Call(t.Context(), "d", "claim", []byte("y"))
					is(t, err, nil)
					a.Send("d", Control, []byte(" votes"))
					equal(t, <-d.frames[Control], "a votes")
				}
			})
		})
	}
}

func TestEndOfASessionCountsItsQueues(t *testing.T) {
	simulate(t, func(t *testing.T, network *simnet.Network, a, b, _ *simNode) {
		const count, size = 100, 5000
		b.count("LINE", "x")
		network.Host("b").Pause()
		for range count {
			a.acc.Publish("x", "", nil, make([]byte, size))
		}
		pass(6 * time.Second)
		equal(t, a.seen(), []string{"b!false"})
		equal(t, len(a.Status().Missing), 1)
		pass(6 * time.Second)
		dropped := a.Status().Dropped // all messages count as dropped, except those that were already in the socket's buffer
		equal(t, dropped >= count-simnet.Window/size && dropped < count, true)

		network.Host("b").Resume()
		pass(10 * time.Second)
		equal(t, slices.Contains(a.seen(), "b!true"), true)
		equal(t, a.Status().Nodes[0].Dropped, dropped)
	})
}
