package lanes

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/parttest"
	"petiole/sync/live/traffic"
	"petiole/sync/priority"
	"petiole/sync/transport"
)

// Whatever is packed, a queue gives back its oldest messages unchanged, counts the others, and frees its memory.
func TestPacksKeepTheCounts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		total := new(traffic.CounterTree)
		entries := []*traffic.Entry{{Channel: traffic.FirstEntry, LocalPrefix: "s1."}, {Channel: traffic.FirstEntry + 1}}
		q := &Queue{urgency: transport.UrgencyLive, memory: new(Memory)}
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
				q.Push(Item{Msg: m.Keep(), Route: r, Since: time.Now()})
			}
			want = append(want, show(m))
		}
		unpacked := int64(q.bytes + len(want)*(itemBytes+sharedBytes-QueuedOverhead))
		if used := q.memory.used.Load(); len(q.items) > len(want)/10 || used > unpacked || used < unpacked*3/4 {
			t.Errorf("%d items count %d bytes, and %d after a handover", len(q.items), used, unpacked)
		}
		q.trim(q.bytes/2, DropMemory, time.Now())
		for len(q.items) > 0 {
			for _, m := range q.Pop().unpack() {
				got = append(got, show(m.Msg))
			}
		}
		parttest.Equal(t, "the same messages", slices.Equal(got, want[:len(got)]), true)
		parttest.Equal(t, "kept and dropped", len(got)+int(total.Counters().Dropped), len(want))
		parttest.Equal(t, "bytes and memory", fmt.Sprint(q.bytes, q.memory.used.Load()), "0 0")
	})
}

func TestQueueFollowsTheLine(t *testing.T) {
	for _, c := range []struct {
		rate, limit int
		crowded     bool
	}{{0, MinQueued, false}, {10 << 10, MinQueued, false}, {1 << 20, 10 << 20, false}, {100 << 20, maxQueued, true}} {
		now := time.Now()
		q := &Queue{urgency: transport.UrgencyLive, moved: now, bytes: 2 * crowdedAt}
		for range 3000 {
			now = now.Add(10 * time.Millisecond)
			q.carried(c.rate/100, now)
		}
		limit, _ := q.limit(&broker.LeafMsg{}, now)
		parttest.Equal(t, "the limit before the line has failed", limit, maxQueued)
		q.overloaded = true
		limit, _ = q.limit(&broker.LeafMsg{}, now)
		parttest.Equal(t, fmt.Sprint("MiB at ", c.rate), limit>>20, c.limit>>20)
		parttest.Equal(t, fmt.Sprint("publishers wait at ", c.rate), q.isCrowded(now), c.crowded)
		parttest.Equal(t, "publishers wait for a stuck line", q.isCrowded(now.Add(fastPause)), false)
	}
}

func TestPauseFollowsTheLine(t *testing.T) {
	for rate, want := range map[int][2]int{8 << 10: {minPauseAt, minPauseAt}, 256 << 10: {128 << 10, 512 << 10}, 100 << 20: {MaxPauseAt, MaxPauseAt}} {
		for _, pauseAt := range []int{minPauseAt, MaxPauseAt} {
			for range 100 {
				pauseAt = nextPauseAt(pauseAt, pauseAt, time.Duration(pauseAt)*time.Second/time.Duration(rate))
			}
			if pauseAt < want[0] || pauseAt > want[1] {
				t.Errorf("%d bytes a second: consumers pause at %d bytes, want %v", rate, pauseAt, want)
			}
		}
	}
}

// A writer saves itself the compression only if that gains little, on a very fast line without a budget.
func TestEffort(t *testing.T) {
	const frames = 2 * (1 + skipFrames)
	for _, c := range []struct {
		speed            speed
		limits           priority.Limits
		wire, compressed int
	}{
		{ampleLine, priority.Limits{}, traffic.PartSize, 2},
		{ampleLine, priority.Limits{}, traffic.PartSize / 2, frames},
		{ampleLine / 2, priority.Limits{}, traffic.PartSize, frames},
		{ampleLine, priority.Limits{Allowance: 1}, traffic.PartSize, frames},
		{ampleLine, priority.Limits{Rate: ampleLine}, traffic.PartSize, frames},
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
		parttest.Equal(t, fmt.Sprint(c), compressed, c.compressed)
	}
}

func TestWireSize(t *testing.T) {
	parttest.Equal(t, "the bound for a pack", wireSize([]Item{{Msg: new(broker.LeafMsg), Route: traffic.Route{Entry: new(traffic.Entry)}, pack: pack{wire: make([]byte, 100), count: 20, size: 700}}}), 100+QueuedOverhead)
}
