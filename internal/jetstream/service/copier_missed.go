package service

import (
	"cmp"
	"math"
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
	case len(src.Filters()) > 0, b.Gaps == api.GapsSkipped, b.Gaps == api.GapsCopied:
		examined := max(m.Examined, through, b.Passed)
		delivered, _ := slices.BinarySearchFunc(b.Msgs, b.Oldest, compareSeq)
		if unseen := beyond(b.Oldest, examined+1+uint64(delivered)); unseen > 0 {
			m.Unseen, m.Examined = m.Unseen+unseen, b.Oldest-1
		}
		m.Unseen += b.Removed
	case gaps > 0:
		certain := d.certainMisses(b)
		m.Unseen += beyond(gaps, certain)
		if certain > 0 {
			m.Missed, m.Recent, m.MissedAt = m.Missed+certain, recent(m.Recent, m.MissedAt)+certain, uint64(time.Now().Unix())
		}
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

// certainMisses counts the gaps in b that an unfiltered copy has certainly wanted. The others may be older
// than the copy, or intended.
func (d *driver) certainMisses(b *origin.Batch) uint64 {
	const never = math.MaxUint64
	from, began := d.pos.Through+1, cmp.Or(d.began, never)
	if d.filling {
		from = max(from, began)
	}
	var plain uint64 // from this sequence on, the origin has no gaps by design
	switch {
	case b.Gaps == api.GapsReplaced, d.pos.Through == 0 && (d.began == 0 || d.source.OptStartTime != nil):
		plain = never
	case !b.Repeatable: // an interest stream has gaps from before the copy, and a restart forgets where they end
		plain = began
	}
	return lacking(b, from, min(b.Extent.Overflow, plain)) + lacking(b, max(from, plain), never)
}

// lacking counts the sequences in [from, to) that b passes without a message.
func lacking(b *origin.Batch, from, to uint64) uint64 {
	to = min(to, b.To.Through+1)
	if from >= to {
		return 0
	}
	first, _ := slices.BinarySearchFunc(b.Msgs, from, compareSeq)
	end, _ := slices.BinarySearchFunc(b.Msgs, to, compareSeq)
	return beyond(to-from, uint64(end-first))
}

func compareSeq(m command.CopyMsg, seq uint64) int { return cmp.Compare(m.Seq, seq) }

func (d *driver) savedMisses() command.Misses {
	d.r.Lock()
	defer d.r.Unlock()
	return d.r.Machine.Copies().Misses(d.key)
}

// recent returns the count n while the status reports it, and then 0. It last rose at the Unix time at.
func recent(n, at uint64) uint64 {
	if time.Since(time.Unix(int64(at), 0)).Abs() >= lossShownFor {
		return 0
	}
	return n
}

// beyond returns by how much a exceeds b.
func beyond(a, b uint64) uint64 { return a - min(a, b) }
