package routes

import (
	"testing"
	"time"

	"petiole/internal/nats/broker"
	"petiole/internal/testkit/simnet"
)

// A request travels from a through b to c faster than a's subscription to the reply subject reaches
// c. The reply must still arrive.
func TestAnswersFindBackOverTwoHops(t *testing.T) {
	simulate(t, func(t *testing.T, network *simnet.Network, a, b, c *simNode) {
		a.acc.Handle("$JS.API.>", func(m *broker.Msg) { a.Direct("b", "LINE", m) })
		b.acc.Handle("$JS.API.>", func(m *broker.Msg) { b.Direct("c", "LINE", m) })
		c.acc.Handle("$JS.API.>", c.sayName)
		b.acc.SubscribeLeader("stream", "S", 1, b.sayName)
		is(t, b.Settle(t.Context()), nil)
		network.Slow("a", "c", 100*time.Millisecond)
		equal(t, a.ask("line", "$JS.API.X")+a.ask("office", "line.API.X"), "cc")

		// Delay the route, so that node a learns late that c is the stream's new leader.
		network.Slow("c", "a", 100*time.Millisecond)
		c.acc.SubscribeLeader("stream", "S", 2, c.sayName)
		pass(10 * time.Millisecond)
		equal(t, a.ask("line", "stream"), "c")

		b.count("LINE", "_INBOX.>") // this wildcard subscriber must not be mistaken for the requester's subscription to its inbox
		equal(t, a.ask("line", "$JS.API.X"), "c")
	})
}
