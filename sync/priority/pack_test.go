package priority

import (
	"fmt"
	"testing"
	"time"

	"petiole/internal/jetstream/exportdata"
	"petiole/sync/frame"
	"petiole/sync/transport"
)

func TestLagFollowsTheLine(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		rtt, write time.Duration // the time of a write of 60 kB
		writes     int
		scarce     bool
	}{
		"near":             {rtt: ms},
		"far":              {rtt: 40 * ms, scarce: true},
		"near and slow":    {ms, 48 * ms, 6, true},
		"near, with stall": {ms, 150 * ms, 1, false},
		"far and fast":     {600 * ms, ms, 120, false},
	} {
		l := newLag(c.rtt)
		for range c.writes {
			l = l.after(60_000, c.write)
		}
		if l > 0 != c.scarce {
			t.Errorf("%s: the lag is %v", name, time.Duration(l))
		}
	}
}

// packedFlags packs a batch, and returns the flags of its frame.
func packedFlags(p *Packer, more bool) uint8 {
	var b frame.Builder
	b.Reset(1, 1, 1, 1, exportdata.Chain{})
	for i := range 200 {
		b.Msg(0, "s", nil, fmt.Appendf(nil, "the reading is %d", i*i))
	}
	return p.Pack(b.AppendFrames(nil, true), func([]byte) bool { return more })[5]
}

func TestBudgetsTurnZstdOn(t *testing.T) {
	simulate(t, func(t *testing.T, e edge) {
		for limits, want := range map[Limits]uint8{{}: frame.FlagS2, {Rate: 1e8}: frame.FlagS2, {Rate: 1e5}: frame.FlagZstd, {Allowance: 1e5}: frame.FlagZstd} {
			e.SetLimits(limits)
			l := e.open(transport.UrgencyBulk)
			got, older := packedFlags(NewPacker(l, frame.BatchLayout, true), false), packedFlags(NewPacker(l, frame.BatchLayout, false), false)
			if got != want || older != frame.FlagS2 {
				t.Errorf("with %+v the flags are %#x, and %#x for an older peer", limits, got, older)
			}
		}
	})
}

func TestFewLanesKeepAHistory(t *testing.T) {
	simulate(t, func(t *testing.T, e edge) {
		e.SetLimits(Limits{Allowance: 1e5, Stopped: SetOf(transport.UrgencyBulk)})
		var all []*Packer
		expect := func(room int, when string) {
			for i := range room + 1 {
				p := NewPacker(e.open(transport.UrgencyBulk), frame.BatchLayout, true)
				all = append(all, p)
				if keeps := packedFlags(p, true)&frame.FlagHistory != 0; keeps != (i < room) {
					t.Errorf("%s, new lane %d keeps a history: %t", when, i, keeps)
				}
			}
		}
		expect(MaxHistories, "at first")
		packedFlags(all[0], false)
		expect(0, "before the last batch has arrived")
		all[0].Settle()
		all[1].Settle()
		expect(1, "after a backlog")
		all[1].Pause()
		e.expect(e.sink.lanes[1], uint64(len(frame.Forget)))
		expect(1, "during a pause")
		all[2].lane.Cancel()
		expect(1, "after a lane's end")
	})
}
