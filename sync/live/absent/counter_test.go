package absent

import (
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/parttest"
	"petiole/sync/live/retained"
	"petiole/sync/live/traffic"
)

// peer is a Link whose other end subscribes to alarm.fire.
type peer struct {
	sync.Mutex
	leaf        *broker.Leaf
	away, holds bool
}

func (p *peer) Leaf() *broker.Leaf   { return p.leaf }
func (p *peer) IsCurrent() bool      { return true }
func (p *peer) Holds() bool          { return p.holds }
func (p *peer) State() State         { return State{Away: p.away, Settled: true} }
func (p *peer) CountOwed(Drops) bool { return false }

func (p *peer) Record() Record {
	return Record{Entries: []Interest{{Entry: plan.Live{Up: "alarm.>"}, Items: []broker.Interest{{Subject: "alarm.fire"}}}}}
}

func TestCounterCountsWhatThePeerMisses(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b, meta, lost := parttest.Broker(t), parttest.Meta(t), 0
		start := func() *Counter {
			tally := &traffic.CounterTree{MQTTLost: func() { lost++ }}
			a := NewCounter(meta, retained.NewMissed(nil, "", ""), func([]byte) *traffic.CounterTree { return tally }, slog.New(slog.DiscardHandler))
			a.Restore(b)
			return a
		}
		losses := func(subj, qos string) int {
			lost = 0
			b.Account().Publish(subj, "", wire.WithHeader(nil, nil, mqttheader.QoS, qos), nil)
			return lost
		}
		p := &peer{leaf: b.Account().NewLeaf(broker.LeafOptions{})}
		conn := start().Attach(t.Context(), p)
		for _, c := range []struct {
			away, holds bool
			subj, qos   string
			want        int
		}{
			{false, false, "alarm.fire", "1", 0},
			{true, false, "alarm.fire", "1", 1},
			{true, false, "alarm.fire", "0", 0},
			{true, false, "alarm.door", "1", 0},
			{true, true, "alarm.fire", "1", 0},
			{false, false, "alarm.fire", "2", 0},
		} {
			p.Lock()
			p.away, p.holds = c.away, c.holds
			conn.Update()
			p.Unlock()
			parttest.Equal(t, fmt.Sprintf("losses in %+v", c), losses(c.subj, c.qos), c.want)
		}
		time.Sleep(2 * SaveAfter)
		next := start()
		parttest.Equal(t, "after a restart", losses("alarm.fire", "1"), 1)
		next.End()
		parttest.Equal(t, "after the end", losses("alarm.fire", "1"), 0)
	})
}

// All nodes must choose the same owner, whichever record they get first.
func TestOwnershipIsOrdered(t *testing.T) {
	rising := []ownership{{}, {1, 0, "b"}, {1, 0, "a"}, {1, 1, "c"}, {2, 0, "c"}}
	for i, a := range rising {
		for j, b := range rising {
			parttest.Equal(t, fmt.Sprint(a, " beats ", b), a.beats(b), i > j)
		}
	}
}
