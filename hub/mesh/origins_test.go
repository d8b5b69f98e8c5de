package mesh

import (
	"testing"
	"time"

	"petiole/internal/broker"
	"petiole/internal/simnet"
)

// The path from a through b to c is faster than the route that carries a's interest to c.
func TestAnswersFindBackOverTwoHops(t *testing.T) {
	simulate(t, func(t *testing.T, network *simnet.Network, a, b, c *simNode) {
		a.acc.Handle("$JS.API.>", func(m *broker.Msg) { a.Direct("b", "LINE", m) })
		b.acc.Handle("$JS.API.>", func(m *broker.Msg) { b.Direct("c", "LINE", m) })
		c.acc.Handle("$JS.API.>", c.sayName)
		b.acc.SubscribeLeader("stream", "S", 1, b.sayName)
		is(t, b.Settle(t.Context()), nil)
		network.Slow("a", "c", 100*time.Millisecond)
		equal(t, a.ask("line", "$JS.API.X")+a.ask("office", "line.API.X"), "cc")

		// Node a learns late of the stream's next leader.
		network.Slow("c", "a", 100*time.Millisecond)
		c.acc.SubscribeLeader("stream", "S", 2, c.sayName)
		pass(10 * time.Millisecond)
		equal(t, a.ask("line", "stream"), "c")

		b.count("LINE", "_INBOX.>") // a wildcard subscriber must not count as the inbox
		equal(t, a.ask("line", "$JS.API.X"), "c")
	})
}
