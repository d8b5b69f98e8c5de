package stream

import (
	"encoding/binary"
	"slices"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// If an export has a keep duration, the stream keeps each message for that long after the hub has
// stored it. A hub that is restored from a backup can then fetch the message again. Until then the
// message is spare. Two sequences divide the stream: the hub has all messages up to Through,
// and the keep duration has passed for those up to released.
//
//	       released             Through
//	 ─────────┤────────────────────┤──────────────►  sequences
//	 removable      spare             unsent
//
// A Hold record moves Through, and an Expire record moves released. Spare messages are evicted when new
// messages need the space; see evict.go.

// KeyDeliveries is the store key under which the times of deliveries to the hub are saved, for exports
// with a keep duration.
const KeyDeliveries = "copies"

// keepSteps is the number of steps into which an export's keep duration is divided. The times at
// which the hub received messages are rounded to these steps, which limits how many must be saved.
// So a message stays for up to one step longer than configured.
const keepSteps = 64

// keepTimes tracks when the hub received an export's messages, so that the stream can keep each of
// them for the export's keep duration from then on.
type keepTimes struct {
	released   uint64
	deliveries []delivery // deliveries to the hub whose keep duration has not passed yet, oldest first
}

// delivery records when the hub received messages. The field through is the sequence up to which
// the hub had all messages, and the field at is the time, on the age clock.
type delivery struct {
	through uint64
	at      int64
}

// released returns the sequence up to which the export no longer needs the stream to keep its
// messages.
func (h *hold) released() uint64 {
	if h.Rules.Keep() > 0 {
		return h.keep.released
	}
	return h.Through
}

// deliver records how far the hub has now received the export. If that position has moved back, the
// hub has lost messages, and their keep duration restarts when it receives them again.
func (k *keepTimes) deliver(c *command.Hold, now int64) {
	keep := c.Rules.Keep()
	if keep == 0 {
		*k = keepTimes{}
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

// Rewind returns a Hold record that must precede c, if c shortens a keep duration. The time of the latest delivery
// is rounded up by a step of the old duration, which may exceed all of the new one. The record takes that delivery
// back, so that c records it again. All versions apply such a record alike, which a change to deliver would not
// ensure. now is the time on the age clock.
func (hs *Holds) Rewind(c *command.Hold, now int64) (_ command.Hold, needed bool) {
	h, keep := hs.find(c.To), c.Rules.Keep()
	if h == nil || keep == 0 || keep >= h.Rules.Keep() {
		return command.Hold{}, false
	}
	deliveries := h.keep.deliveries
	last := len(deliveries) - 1
	if last < 0 || deliveries[last].at <= after(now, keep/keepSteps) {
		return command.Hold{}, false
	}
	back := h.Hold
	if last > 0 {
		back.Through = deliveries[last-1].through
		return back, true
	}
	// Only a record without a keep duration removes the first delivery. At this position it releases nothing.
	back.Through = h.keep.released
	back.Rules &^= command.HoldKeep(h.Rules.Keep())
	return back, true
}

// nextRelease returns the next age clock time at which the keep duration ends for messages that the
// hub already has.
func (hs *Holds) nextRelease() (next int64, ok bool) {
	for i := range hs.list {
		h := &hs.list[i]
		if len(h.keep.deliveries) == 0 {
			continue
		}
		if at := after(h.keep.deliveries[0].at, h.Rules.Keep()); !ok || at < next {
			next, ok = at, true
		}
	}
	return next, ok
}

// release stops keeping the messages that the hub has had for longer than their export's keep
// duration. It returns their range, and reports whether there are any.
func (hs *Holds) release() (span storage.Span, ok bool) {
	for i := range hs.list {
		h := &hs.list[i]
		for k := &h.keep; len(k.deliveries) > 0 && after(k.deliveries[0].at, h.Rules.Keep()) <= hs.ages.now; {
			if span.First == 0 || k.released < span.First {
				span.First = k.released + 1
			}
			k.released, k.deliveries = k.deliveries[0].through, k.deliveries[1:]
			span.Last = max(span.Last, k.released)
		}
	}
	if span.First == 0 {
		return span, false
	}
	hs.dirty = true
	st := hs.store.State()
	return storage.Span{First: max(span.First, st.First), Last: min(span.Last, st.Last)}, true
}

// deliveriesVersion is the first byte of the value under KeyDeliveries.
const deliveriesVersion = 1

// appendDeliveries encodes, for each export that has a keep duration, when the hub received its
// messages. It appends nothing if there is no such export. The fields for each export are:
//
//	name released count {through at}…
func (hs *Holds) appendDeliveries(dst []byte) []byte {
	start := len(dst)
	for i := range hs.list {
		h := &hs.list[i]
		if h.Rules.Keep() == 0 {
			continue
		}
		if len(dst) == start {
			dst = append(dst, deliveriesVersion)
		}
		dst = append(binary.AppendUvarint(dst, uint64(len(h.To))), h.To...)
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, h.keep.released), uint64(len(h.keep.deliveries)))
		for _, d := range h.keep.deliveries {
			dst = binary.AppendUvarint(binary.AppendUvarint(dst, d.through), uint64(d.at))
		}
	}
	return dst
}

// decodeDeliveries decodes the output of appendDeliveries into the exports' entries in hs, which must
// already be decoded. It skips an export whose entry an older version has changed since.
func (hs *Holds) decodeDeliveries(b []byte) bool {
	b, ok := b[1:], b[0] == deliveriesVersion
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
		k := keepTimes{released: next()}
		for n := next(); n > 0 && ok; n-- {
			k.deliveries = append(k.deliveries, delivery{next(), int64(next())})
		}
		if i := slices.IndexFunc(hs.list, func(h hold) bool { return h.To == to && h.Rules.Keep() > 0 }); i >= 0 && ok {
			hs.list[i].keep = k
		}
	}
	return ok
}
