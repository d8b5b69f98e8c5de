package live

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"petiole/internal/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/simnet"
	"petiole/sync/carrier"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
	"petiole/sync/window"
)

// Whatever is packed, a queue gives back its oldest messages unchanged, counts the others, and frees its memory.
func TestPacksKeepTheCounts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		total := new(traffic.Tally)
		entries := []*traffic.Entry{{Channel: traffic.FirstEntry, LocalPrefix: "s1."}, {Channel: traffic.FirstEntry + 1}}
		q := &queue{urgency: carrier.UrgencyLive, memory: new(memory)}
		show := func(m *broker.LeafMsg) string {
			return fmt.Sprintf("%s %s %q %d %v %v %v", m.Subject, m.Reply, m.Header, len(m.Data), m.Request, m.Exported, m.Foreign)
		}
		var want, got []string
		for i := range 3000 {
			e := entries[i/700%2]
			r := traffic.Route{Channel: e.Channel, Strip: len(e.LocalPrefix), Urgency: q.urgency, Tally: total, Entry: e}
			m := &broker.LeafMsg{Subject: fmt.Append(nil, e.LocalPrefix, i), Data: make([]byte, i%300), Request: i%2 == 0, Exported: i%3 == 0, Foreign: i%500 < 5}
			switch i % 211 {
			case 1:
				m.Reply = []byte("_INBOX.a")
			case 5:
				m.Header = []byte("NATS/1.0\r\nA: b\r\n\r\n")
			case 9:
				time.Sleep(2 * packTime)
			}
			if !isPackable(m, &r) || !q.pack(m, &r) {
				q.push(queued{msg: m.Keep(), route: r, since: time.Now()})
			}
			want = append(want, show(m))
		}
		unpacked := int64(q.bytes + len(want)*(itemBytes+sharedBytes-queuedOverhead))
		if used := q.memory.used.Load(); len(q.items) > len(want)/10 || used > unpacked || used < unpacked*3/4 {
			t.Errorf("%d items count %d bytes, and %d after a handover", len(q.items), used, unpacked)
		}
		q.trim(q.bytes/2, dropMemory, time.Now())
		for len(q.items) > 0 {
			for _, m := range q.pop().unpack() {
				got = append(got, show(m.msg))
			}
		}
		equal(t, "the same messages", slices.Equal(got, want[:len(got)]), true)
		equal(t, "kept and dropped", len(got)+int(total.Counters().Dropped), len(want))
		equal(t, "bytes and memory", fmt.Sprint(q.bytes, q.memory.used.Load()), "0 0")
	})
}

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
		time.Sleep(2 * maxWait)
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

// A writer saves itself the compression only if that gains little, on a very fast line without a budget.
func TestEffort(t *testing.T) {
	const frames = 2 * (1 + skipFrames)
	for _, c := range []struct {
		speed            speed
		limits           window.Limits
		wire, compressed int
	}{
		{ampleLine, window.Limits{}, traffic.PartSize, 2},
		{ampleLine, window.Limits{}, traffic.PartSize / 2, frames},
		{ampleLine / 2, window.Limits{}, traffic.PartSize, frames},
		{ampleLine, window.Limits{Allowance: 1}, traffic.PartSize, frames},
		{ampleLine, window.Limits{Rate: ampleLine}, traffic.PartSize, frames},
	} {
		var e effort
		compressed := 0
		for range frames {
			e.observe(c.speed, 0, c.limits)
			if e.compresses() {
				compressed++
			}
			e.wrote(traffic.PartSize, c.wire)
		}
		equal(t, fmt.Sprint(c), compressed, c.compressed)
	}
}
