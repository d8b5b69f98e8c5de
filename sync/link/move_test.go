package link

import (
	"testing"
	"time"

	"petiole/sync/frame"
)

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

		// An edge that does not reach the node stays, and is asked again only on request.
		c.kill(c.urls[1])
		move(2, 1, false, 1, "c")
		move(2, 0, false, 0, "c")
		move(2, 0, true, 1, "a")

		// An older edge is disconnected, and only on request.
		c.hubs[0].mu.Lock()
		for _, conn := range c.hubs[0].edges {
			conn.hello.Features &^= frame.FeatureMove
		}
		c.hubs[0].mu.Unlock()
		move(0, 2, false, 0, "a")
		move(0, 2, true, 1, "")
		if st := e.Status(); st.HubName != "c" || st.Connects != 4 {
			t.Errorf("%+v", st)
		}
		inOrder(t, c.sink.seqs("PLANT"), 1, c.stream.DurableState().Last)
	})
}
