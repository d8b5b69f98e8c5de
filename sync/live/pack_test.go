package live

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"petiole/internal/nats/broker"
	"petiole/internal/testkit/simnet"
	"petiole/sync/frame"
	"petiole/sync/live/lanes"
)

// Each small message of a burst is sent, waits or is dropped, also across a cut. A planned end loses none.
func TestBurstOfSmallMessages(t *testing.T) {
	const count = 5000
	burst := func(r *rig, from *broker.Server, subj string) {
		c := r.client(from)
		for i := range count {
			r.must(c.Publish(fmt.Sprintf("%s.%04d", subj, i), noise(100)))
		}
		r.must(c.Flush())
	}
	scenario{line: simnet.Line{Rate: 400 * kbit}, rtt: 40 * time.Millisecond}.on(t, "tcp", func(t *testing.T, r *lineRig) {
		got := counter(r.nodes[0].broker, "shop.log.>")
		settle()
		burst(r.rig, r.shop.broker, "log")
		settle()
		st := r.shop.live.Status().Entries[1]
		equal(t, "sent and waiting", int(st.Sent)+st.Backlog, count)
		time.Sleep(2 * lanes.MaxWait)
		st = r.shop.live.Status().Entries[1]
		equal(t, "sent, dropped and received", fmt.Sprint(st.Sent, st.Dropped, r.nodes[0].live.Links()[0].Entries[1].Received), fmt.Sprint(got.Load(), count-got.Load(), got.Load()))
		equal(t, "some have expired", st.Dropped > 0, true)
	})
	for _, planned := range []bool{false, true} {
		simulate(t, func(t *testing.T, r *rig) {
			node, e := r.hub(1), r.shop("s1")
			var mu sync.Mutex
			var got []string
			must(e.broker.Account().Handle("cmd.>", func(m *broker.Msg) {
				mu.Lock()
				defer mu.Unlock()
				got = append(got, string(m.Subject))
			}))
			settle()
			burst(r, node.broker, "s1.cmd")
			time.Sleep(3 * delay)
			s := e.live.Link().Session()
			if planned {
				s.Leave(time.Second)
			}
			s.Cancel(&frame.Error{Text: "the test ends the connection"})
			time.Sleep(holdTime)
			mu.Lock()
			defer mu.Unlock()
			equal(t, "arrived and dropped", len(got)+int(node.live.Totals().Dropped), count)
			equal(t, "all have arrived", len(got) == count, planned)
			equal(t, "in order", slices.IsSorted(got), true)
		})
	}
}
