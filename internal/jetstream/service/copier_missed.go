package service

import (
	"math/bits"
	"strings"

	"petiole/internal/jetstream/origin"
)

// Misses counts the sequences that an origin no longer had when their turn came, since this node began to
// copy it. Copies of buckets count none, because each new value leaves a gap.
type Misses struct {
	Missed uint64
	// Unseen counts those that the copy may not have wanted: it has a filter, its origin is a mirror,
	// or another consumer of a work queue may have taken them.
	Unseen uint64
}

// misses returns what the origin has removed before b could bring it.
func (d *driver) misses(b *origin.Batch) Misses {
	src, through := d.source, d.pos.Through
	if !d.pos.Started() || d.r.Config().Import != nil || strings.HasPrefix(src.Name, "KV_") || strings.HasPrefix(src.Name, "OBJ_") {
		return Misses{}
	}
	gaps := beyond(b.To.Through, through+uint64(len(b.Msgs)))
	switch {
	case len(src.Filters()) > 0 && !b.Repeatable, src.Consumer != nil: // other consumers take the rest
		return Misses{}
	case len(src.Filters()) > 0, src.External == nil && d.env.IsMirror(d.r.ID.Account, src.Name):
		d.examined = max(d.examined, through)
		unseen := beyond(b.Oldest, d.examined+1)
		d.examined += unseen
		return Misses{Unseen: unseen}
	case !b.Repeatable, through == 0: // the origin may begin at a later sequence
		return Misses{Unseen: gaps}
	}
	return Misses{Missed: gaps}
}

// beyond returns by how much a exceeds b.
func beyond(a, b uint64) uint64 { return a - min(a, b) }

// count adds n to the driver's counts. It logs each doubling of Missed.
func (d *driver) count(n Misses) {
	d.mu.Lock()
	d.missed.Missed += n.Missed
	d.missed.Unseen += n.Unseen
	missed := d.missed.Missed
	d.mu.Unlock()
	if bits.Len64(missed) > bits.Len64(missed-n.Missed) {
		d.env.Log.Warn("an origin has removed messages before they were copied; raise its limits if the copy needs them",
			"stream", d.r.ID.String(), "origin", d.source.Name, "messages", missed)
	}
}
