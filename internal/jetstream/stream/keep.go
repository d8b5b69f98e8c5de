package stream

import (
	"encoding/binary"
	"slices"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// An export with a keep holds each message for that long after its delivery, so that a hub that
// is restored from a backup can fetch it again.
//
//	       released             Through
//	 ─────────┤────────────────────┤──────────────►  sequences
//	 may go      kept copies          unsent
//
// A Hold record moves Through, and an Expire record moves released. Copies give way to new
// messages: see evict.go.

// KeyCopies is the key of the delivery times in the keyed state.
const KeyCopies = "copies"

// keepSteps is how many delivery times an export remembers for one keep. A copy stays for up to
// one step longer than asked.
const keepSteps = 64

// copies says since when the hub has the messages that an export keeps.
type copies struct {
	released   uint64
	deliveries []delivery // after released, ascending
}

// delivery says that the hub had the messages through a sequence by a time of the age clock.
type delivery struct {
	through uint64
	at      int64
}

// released returns the sequence through which the export needs no message any more.
func (h *hold) released() uint64 {
	if h.Rules.Keep() > 0 {
		return h.copies.released
	}
	return h.Through
}

// deliver notes the hub's position. After a hub has gone back, the keep of the messages that it
// lacks begins again with their next delivery.
func (k *copies) deliver(c *command.Hold, now int64) {
	keep := c.Rules.Keep()
	if keep == 0 {
		*k = copies{}
		return
	}
	k.released = min(k.released, c.Through)
	if i := slices.IndexFunc(k.deliveries, func(d delivery) bool { return d.through >= c.Through }); i >= 0 {
		k.deliveries = k.deliveries[:i+1]
		k.deliveries[i].through = c.Through
		return
	}
	switch n := len(k.deliveries); {
	case c.Through == k.released:
	case n > 0 && now <= k.deliveries[n-1].at:
		k.deliveries[n-1].through = c.Through
	default:
		k.deliveries = append(k.deliveries, delivery{c.Through, after(now, keep/keepSteps)})
	}
}

// nextRelease returns when the keep of the next copies ends, by the age clock.
func (m *Machine) nextRelease() (next int64, ok bool) {
	for i := range m.holds.list {
		h := &m.holds.list[i]
		if len(h.copies.deliveries) == 0 {
			continue
		}
		if at := after(h.copies.deliveries[0].at, h.Rules.Keep()); !ok || at < next {
			next, ok = at, true
		}
	}
	return next, ok
}

// releaseCopies releases the copies whose keep has ended.
func (m *Machine) releaseCopies(r *Result) error {
	var span storage.Span
	for i := range m.holds.list {
		h := &m.holds.list[i]
		for k := &h.copies; len(k.deliveries) > 0 && after(k.deliveries[0].at, h.Rules.Keep()) <= m.ages.now; {
			if span.First == 0 || k.released < span.First {
				span.First = k.released + 1
			}
			k.released, k.deliveries = k.deliveries[0].through, k.deliveries[1:]
			span.Last = max(span.Last, k.released)
		}
	}
	if span.First == 0 {
		return nil
	}
	m.holds.dirty = true
	st := m.store.State()
	r.Released = storage.Span{First: max(span.First, st.First), Last: min(span.Last, st.Last)}
	return m.free(r)
}

// copiesVersion begins the keyed state of copies.
const copiesVersion = 1

// appendCopies appends nothing if no export has a keep. For each one that has:
//
//	name released count {through at}…
func (hs *holds) appendCopies(dst []byte) []byte {
	start := len(dst)
	for i := range hs.list {
		h := &hs.list[i]
		if h.Rules.Keep() == 0 {
			continue
		}
		if len(dst) == start {
			dst = append(dst, copiesVersion)
		}
		dst = append(binary.AppendUvarint(dst, uint64(len(h.To))), h.To...)
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, h.copies.released), uint64(len(h.copies.deliveries)))
		for _, d := range h.copies.deliveries {
			dst = binary.AppendUvarint(binary.AppendUvarint(dst, d.through), uint64(d.at))
		}
	}
	return dst
}

// decodeCopies completes the decoded holds. It skips those that an older version has changed.
func (hs *holds) decodeCopies(b []byte) bool {
	b, ok := b[1:], b[0] == copiesVersion
	next := func() uint64 {
		v, n := binary.Uvarint(b)
		b, ok = b[max(n, 0):], ok && n > 0
		return v
	}
	for ok && len(b) > 0 {
		size := next()
		if size > uint64(len(b)) {
			return false
		}
		to := string(b[:size])
		b = b[size:]
		k := copies{released: next()}
		for n := next(); n > 0 && ok; n-- {
			k.deliveries = append(k.deliveries, delivery{next(), int64(next())})
		}
		if i := slices.IndexFunc(hs.list, func(h hold) bool { return h.To == to && h.Rules.Keep() > 0 }); i >= 0 && ok {
			hs.list[i].copies = k
		}
	}
	return ok
}
