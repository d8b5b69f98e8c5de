package stream

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// A stream keeps an export's messages until the hub has stored them. This is called a hold, and its
// effect depends on the stream:
//
//   - With interest or work-queue retention, the export acts like one more consumer. A work queue
//     remembers which held messages are consumed, so that they are not delivered again.
//   - A capture stream exists only for its exports, and removes each message that none of them
//     needs any more.
//   - In other streams, the export's rules decide whether limits may remove held messages.
//
// A Hold record reports how far the hub has stored the messages, and usually covers many of them.
// They can be removed from then on, unless a consumer still needs them.

// KeyHolds is the store key under which the stream saves which messages it keeps for each export.
const KeyHolds = "holds"

// Holds records which messages the stream keeps for each of its exports.
type Holds struct {
	*view
	ttls *ttls // read only
	// needed reports whether any consumer needs a message. It is nil until [Machine.SetNeeded].
	needed func(seq uint64, subject string) bool

	list     []hold
	consumed spans // in a work queue, the consumed messages that stay because an export still needs them
	dirty    bool  // changed since the last checkpoint
	counted  bool  // an export's count of stored messages (hold.taken) changed since the last checkpoint
}

type hold struct {
	command.Hold
	// lost counts the export's messages that limits removed before the hub had them. lostAt is the
	// sequence of the last such message.
	lost, lostAt uint64
	taken        uint64 // the number of the export's messages that the stream has stored; see tally.go
	unmarked     Unmarked
	// begins and found cache the result of firstHeld. The export needs no message below begins, and
	// found is set if it needs the message at begins. Neither field is saved.
	begins uint64
	found  bool
	keep   keepTimes // tracks messages that the hub already has but that stay for the export's keep duration, if it has one
}

// Holds returns what the stream keeps for its exports.
func (m *Machine) Holds() *Holds { return &m.holds }

// covers reports whether the export includes a subject.
func (h *hold) covers(subj string) bool {
	return len(h.Subjects) == 0 || slices.ContainsFunc(h.Subjects, func(p string) bool { return subject.Matches(p, subj) })
}

// filter selects the messages of the export.
func (h *hold) filter() storage.Filter { return storage.Filter{Patterns: h.Subjects} }

// List describes which messages the stream keeps for each export, sorted by the name of the
// export's stream at the hub. The caller must not modify the result. It is empty under version 1 of
// the replay rules.
func (hs *Holds) List() []command.Hold {
	if hs.firstRules() {
		return nil
	}
	var list []command.Hold
	for i := range hs.list {
		list = append(list, hs.list[i].Hold)
	}
	return list
}

// LostBy returns the number of an export's messages that the stream's limits removed before the hub
// had them, and the sequence of the last such message.
func (hs *Holds) LostBy(to string) (n, last uint64) {
	if h := hs.find(to); h != nil {
		return h.lost, h.lostAt
	}
	return 0, 0
}

// find returns the hold of the export to the hub's stream to, or nil.
func (hs *Holds) find(to string) *hold {
	if i := slices.IndexFunc(hs.list, func(h hold) bool { return h.To == to }); i >= 0 {
		return &hs.list[i]
	}
	return nil
}

// empty reports whether the stream has no holds.
func (hs *Holds) empty() bool { return len(hs.list) == 0 }

// Consumed reports whether a work-queue message is consumed and kept only for an export.
func (hs *Holds) Consumed(seq uint64) bool { return hs.consumed.has(seq) }

// ConsumedIn returns the ranges of a work queue's messages that are consumed and kept only for an
// export. It returns the ranges that end at or after seq, in ascending order.
func (hs *Holds) ConsumedIn(seq uint64) []storage.Span { return hs.consumed.from(seq) }

// Outbox reports whether the stream is a work queue whose messages count as consumed once an export
// has delivered them to the hub.
func (hs *Holds) Outbox() bool {
	return hs.cfg.Retention == api.WorkQueuePolicy && slices.ContainsFunc(hs.list, func(h hold) bool { return h.Rules&command.HoldOutbox != 0 })
}

// Sent reports whether the hub has received the message through an export that makes a work queue's
// messages count as consumed; see [command.HoldOutbox].
func (hs *Holds) Sent(seq uint64, subj string) bool {
	return slices.ContainsFunc(hs.list, func(h hold) bool {
		return h.Rules&command.HoldOutbox != 0 && seq <= h.Through && h.covers(subj)
	})
}

// wanted reports whether a new message is to be kept.
func (hs *Holds) wanted(seq uint64, subject string) bool {
	return hs.cfg.Retention != api.InterestPolicy || hs.needed == nil || hs.needed(seq, subject) || hs.covers(subject)
}

// covers reports whether any export includes a new message's subject.
func (hs *Holds) covers(subj string) bool {
	return slices.ContainsFunc(hs.list, func(h hold) bool { return h.covers(subj) })
}

// held reports whether the stream keeps a message for one of the exports that f selects. It returns
// false under version 1 of the replay rules, which kept no messages for exports: replay must remove
// and accept the same messages as the older version did.
func (hs *Holds) held(seq uint64, f func(*hold) bool) bool {
	return !hs.firstRules() && hs.lacks(seq, f)
}

// lacks reports whether a message still has to reach the hub for any of the exports that f selects.
// An unreadable message counts as part of every export, because its subject is unknown.
func (hs *Holds) lacks(seq uint64, f func(*hold) bool) bool {
	return hs.exports(seq, func(h *hold) bool { return seq > h.Through && f(h) })
}

// exports reports whether a message belongs to an export that f selects.
func (hs *Holds) exports(seq uint64, f func(*hold) bool) bool {
	subj, read := "", false
	for i := range hs.list {
		h := &hs.list[i]
		if !f(h) {
			continue
		}
		if len(h.Subjects) == 0 {
			return true
		}
		if !read {
			msg, err := hs.store.Load(seq)
			if errors.Is(err, storage.ErrNotFound) {
				return false
			}
			if err != nil {
				return true
			}
			subj, read = msg.Subject, true
		}
		if h.covers(subj) {
			return true
		}
	}
	return false
}

func anyHold(*hold) bool { return true }

// update records a Hold command, and returns the range of sequences that it releases. It reports
// false if the command ends a hold that does not exist.
func (hs *Holds) update(c *command.Hold) (released storage.Span, ok bool) {
	i, found := slices.BinarySearchFunc(hs.list, c.To, func(h hold, to string) int { return strings.Compare(h.To, to) })
	st := hs.store.State()
	from, to := c.Through, min(c.Through, st.Last) // the range of sequences that the export no longer needs after this record
	switch {
	case c.Rules&command.HoldEnds != 0:
		if !found {
			return released, false
		}
		from, to = hs.list[i].released(), st.Last
		hs.list = slices.Delete(hs.list, i, i+1)
	case !found:
		hs.list = slices.Insert(hs.list, i, hold{Hold: *c})
		hs.list[i].keep.deliver(c, hs.ages.now)
		if c.Rules&command.HoldOutbox != 0 {
			from = 0
		}
	default:
		h := &hs.list[i]
		from = min(h.Through, c.Through)
		if !slices.Equal(h.Subjects, c.Subjects) {
			to = st.Last
		}
		if h.Rules.Keep() > 0 && (c.Rules.Keep() == 0 || !slices.Equal(h.Subjects, c.Subjects)) {
			from = min(from, h.released())
		}
		if c.Rules&^h.Rules&command.HoldOutbox != 0 {
			from = 0
		}
		if h.Rules.Keep() == 0 {
			h.keep = keepTimes{}
		}
		h.keep.deliver(c, hs.ages.now)
		h.begins, h.found = 0, false
		h.Hold = *c
		if h.lostAt <= c.Through {
			h.lost, h.lostAt = 0, 0
		}
	}
	hs.dirty = true
	low := uint64(math.MaxUint64)
	for i := range hs.list {
		low = min(low, hs.list[i].released())
	}
	if s := hs.consumed.from(0); len(s) > 0 && s[0].First <= low { // start earlier: an older version may have left messages behind that the export no longer needs
		from = min(from, s[0].First-1)
	}
	return storage.Span{First: max(from+1, st.First), Last: to}, true
}

// freedBelow returns the sequence below which no export needs a message. It returns 0 unless the
// stream is a capture stream: in any other, consumers may still need the messages.
func (hs *Holds) freedBelow() uint64 {
	if !hs.captures() {
		return 0
	}
	below := uint64(math.MaxUint64)
	for i := range hs.list {
		below = min(below, hs.list[i].released()+1)
	}
	return below
}

// keeps reports whether an export holds a message that consumers no longer need.
func (hs *Holds) keeps(seq uint64) bool {
	return len(hs.list) > 0 && !hs.firstRules() && hs.store.Has(seq) && hs.exports(seq, func(h *hold) bool { return seq > h.released() })
}

// consume marks a held message of a work queue as consumed. It reports false if it was marked before.
func (hs *Holds) consume(seq uint64) bool {
	added := hs.consumed.add(seq)
	hs.dirty = hs.dirty || added
	return added
}

// forget is called when a message is removed. If it is a work-queue message that was consumed and
// kept only for an export, forget clears that mark and reports true.
func (hs *Holds) forget(seq uint64) bool {
	if len(hs.consumed) == 0 || !hs.consumed.remove(seq) {
		return false
	}
	hs.dirty = true
	return true
}

// pruneConsumed updates the set of consumed work-queue messages that stay for an export. It drops
// the sequences below the stream's first one, which a purge leaves behind. It runs in Apply and not
// at a checkpoint, because replicas checkpoint at different records and must keep the same state.
func (hs *Holds) pruneConsumed() {
	if len(hs.consumed) > 0 && hs.consumed.forget(hs.store.State().First) {
		hs.dirty = true
	}
}

func (hs *Holds) changes(kvs []storage.KV) []storage.KV {
	if hs.dirty {
		kvs = append(kvs, storage.KV{Key: KeyHolds, Value: hs.appendTo(nil)}, storage.KV{Key: KeyDeliveries, Value: hs.appendDeliveries(nil)})
	}
	if hs.dirty || hs.counted {
		if b := hs.encodeTaken(); b != nil {
			kvs = append(kvs, storage.KV{Key: KeyTaken, Value: b})
		}
	}
	return kvs
}

func (hs *Holds) touch() { hs.dirty = hs.dirty || len(hs.list) > 0 || len(hs.consumed) > 0 }
func (hs *Holds) saved() { hs.dirty, hs.counted = false, false }

// holdsVersion is the first byte of the encoded holds.
const holdsVersion = 1

func (hs *Holds) appendTo(dst []byte) []byte {
	dst = binary.AppendUvarint(append(dst, holdsVersion), uint64(len(hs.list)))
	for i := range hs.list {
		h := &hs.list[i]
		dst = h.AppendBody(dst)
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, h.lost), h.lostAt)
	}
	for _, s := range hs.consumed {
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, s.First), s.Last)
	}
	return dst
}

func (hs *Holds) decode(b []byte) bool {
	if len(b) == 0 || b[0] != holdsVersion {
		return false
	}
	b, ok := b[1:], true
	next := func() uint64 {
		v, n := binary.Uvarint(b)
		if n <= 0 {
			b, ok = nil, false
			return 0
		}
		b = b[n:]
		return v
	}
	var got Holds
	for n := next(); n > 0 && ok; n-- {
		var h hold
		if b, ok = h.DecodeBody(b); ok {
			h.lost, h.lostAt = next(), next()
			got.list = append(got.list, h)
		}
	}
	for len(b) > 0 {
		got.consumed = append(got.consumed, storage.Span{First: next(), Last: next()})
	}
	if ok {
		hs.list, hs.consumed = got.list, got.consumed
	}
	return ok
}
