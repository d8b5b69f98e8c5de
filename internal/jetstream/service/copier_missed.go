package service

import (
	"cmp"
	"math/bits"
	"slices"
	"strings"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/origin"
)

// A copy counts the messages that its origin no longer had when their turn came. The counts go into the
// record of the batch, so they survive restarts and changes of leader.

// misses returns the driver's counts after b, or zero if b changes none. Copies of buckets count
// nothing, because each new value leaves a gap.
func (d *driver) misses(b *origin.Batch) command.Misses {
	src, through := d.source, d.pos.Through
	if !d.pos.Started() || d.r.Config().Import != nil || strings.HasPrefix(src.Name, "KV_") || strings.HasPrefix(src.Name, "OBJ_") {
		return command.Misses{}
	}
	had := d.savedMisses()
	m := had
	gaps := beyond(b.To.Through, through+uint64(len(b.Msgs)))
	switch {
	case len(src.Filters()) > 0 && !b.Repeatable, src.Consumer != nil: // other consumers take the rest
		m.Unseen += b.Removed
	case len(src.Filters()) > 0, b.Gaps == api.GapsSkipped:
		examined := max(m.Examined, through, b.Passed)
		delivered, _ := slices.BinarySearchFunc(b.Msgs, b.Oldest, compareSeq)
		if unseen := beyond(b.Oldest, examined+1+uint64(delivered)); unseen > 0 {
			m.Unseen, m.Examined = m.Unseen+unseen, b.Oldest-1
		}
		m.Unseen += b.Removed
	case !b.Repeatable, through == 0, d.filling, b.Gaps == api.GapsReplaced: // the gaps may be older than the copy, or intended
		m.Unseen += gaps
	case gaps > 0:
		m.Missed, m.Recent, m.MissedAt = m.Missed+gaps, recentMisses(m)+gaps, uint64(time.Now().Unix())
	}
	if m == had {
		return command.Misses{}
	}
	if bits.Len64(m.Missed) > bits.Len64(had.Missed) {
		d.env.Log.Warn("an origin has removed messages before they were copied; raise its limits if the copy needs them",
			"stream", d.r.ID.String(), "origin", src.Name, "messages", m.Missed)
	}
	return m
}

func compareSeq(m command.CopyMsg, seq uint64) int { return cmp.Compare(m.Seq, seq) }

func (d *driver) savedMisses() command.Misses {
	d.r.Lock()
	defer d.r.Unlock()
	return d.r.Machine.Copies().Misses(d.key)
}

// recentMisses returns the number of messages that the status reports as a loss.
func recentMisses(m command.Misses) uint64 {
	if time.Since(time.Unix(int64(m.MissedAt), 0)).Abs() >= lossShownFor {
		return 0
	}
	return m.Recent
}

// beyond returns by how much a exceeds b.
func beyond(a, b uint64) uint64 { return a - min(a, b) }
