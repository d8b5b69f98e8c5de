package stream

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/subject"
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

// holds records which messages the stream keeps for each of its exports.
type holds struct {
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
	// begins and found cache the result of firstHeld. The export needs no message below begins, and
	// found is set if it needs the message at begins. Neither field is saved.
	begins uint64
	found  bool
	copies copies // tracks messages that the hub already has but that stay for the export's keep duration, if it has one
}

// covers reports whether the export includes a subject.
func (h *hold) covers(subj string) bool {
	return len(h.Subjects) == 0 || slices.ContainsFunc(h.Subjects, func(p string) bool { return subject.Matches(p, subj) })
}

// filter selects the messages of the export.
func (h *hold) filter() storage.Filter { return storage.Filter{Patterns: h.Subjects} }

// Holds describes which messages the stream keeps for each export, sorted by the name of the
// export's stream at the hub. The caller must not modify the result. It is empty under version 1 of
// the replay rules.
func (m *Machine) Holds() []command.Hold {
	if m.firstRules() {
		return nil
	}
	var list []command.Hold
	for i := range m.holds.list {
		list = append(list, m.holds.list[i].Hold)
	}
	return list
}

// LostBy returns the number of an export's messages that the stream's limits removed before the hub
// had them, and the sequence of the last such message.
func (m *Machine) LostBy(to string) (n, last uint64) {
	for i := range m.holds.list {
		if h := &m.holds.list[i]; h.To == to {
			return h.lost, h.lostAt
		}
	}
	return 0, 0
}

// Consumed reports whether a work-queue message is consumed and kept only for an export.
func (m *Machine) Consumed(seq uint64) bool { return m.holds.consumed.has(seq) }

// ConsumedIn returns the ranges of a work queue's messages that are consumed and kept only for an
// export. It returns the ranges that end at or after seq, in ascending order.
func (m *Machine) ConsumedIn(seq uint64) []storage.Span { return m.holds.consumed.from(seq) }

// Outbox reports whether the stream is a work queue whose messages count as consumed once an export
// has delivered them to the hub.
func (m *Machine) Outbox() bool {
	return m.cfg.Retention == api.WorkQueuePolicy && slices.ContainsFunc(m.holds.list, func(h hold) bool { return h.Rules&command.HoldOutbox != 0 })
}

// Sent reports whether the hub has received the message through an export that makes a work queue's
// messages count as consumed; see [command.HoldOutbox].
func (m *Machine) Sent(seq uint64, subj string) bool {
	return slices.ContainsFunc(m.holds.list, func(h hold) bool {
		return h.Rules&command.HoldOutbox != 0 && seq <= h.Through && h.covers(subj)
	})
}

// holdsNew reports whether any export includes a new message's subject.
func (m *Machine) holdsNew(subj string) bool {
	return slices.ContainsFunc(m.holds.list, func(h hold) bool { return h.covers(subj) })
}

// held reports whether the stream keeps a message for one of the exports that f selects. It returns
// false under version 1 of the replay rules, which kept no messages for exports: replay must remove
// and accept the same messages as the older version did.
func (m *Machine) held(seq uint64, f func(*hold) bool) bool {
	return !m.firstRules() && m.lacks(seq, f)
}

// lacks reports whether a message still has to reach the hub for any of the exports that f selects.
// An unreadable message counts as part of every export, because its subject is unknown.
func (m *Machine) lacks(seq uint64, f func(*hold) bool) bool {
	return m.exports(seq, func(h *hold) bool { return seq > h.Through && f(h) })
}

// exports reports whether a message belongs to an export that f selects.
func (m *Machine) exports(seq uint64, f func(*hold) bool) bool {
	subj, read := "", false
	for i := range m.holds.list {
		h := &m.holds.list[i]
		if !f(h) {
			continue
		}
		if len(h.Subjects) == 0 {
			return true
		}
		if !read {
			msg, err := m.store.Load(seq)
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

// hold applies a Hold command.
func (m *Machine) hold(c *command.Hold, r *Result) error {
	if evict, ok := c.Evict(); ok {
		return m.evict(evict, r)
	}
	hs := &m.holds
	i, found := slices.BinarySearchFunc(hs.list, c.To, func(h hold, to string) int { return strings.Compare(h.To, to) })
	st := m.store.State()
	from, to := c.Through, min(c.Through, st.Last) // the range of sequences that the export no longer needs after this record
	switch {
	case c.Rules&command.HoldEnds != 0:
		if !found {
			return nil
		}
		from, to = hs.list[i].released(), st.Last
		hs.list = slices.Delete(hs.list, i, i+1)
	case !found:
		hs.list = slices.Insert(hs.list, i, hold{Hold: *c})
		hs.list[i].copies.deliver(c, m.ages.now)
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
			h.copies = copies{}
		}
		h.copies.deliver(c, m.ages.now)
		h.begins, h.found = 0, false
		if h.Hold = *c; h.lostAt <= c.Through {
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
	r.Released = storage.Span{First: max(from+1, st.First), Last: to}
	if err := m.free(r); err != nil {
		return err
	}
	return m.enforceTotals(0, r)
}

// free removes the messages that no export needs any more, if the stream is a capture stream, which
// exists only for its exports.
func (m *Machine) free(r *Result) error {
	frees, below := false, uint64(math.MaxUint64)
	limits := m.cfg.Retention == api.LimitsPolicy // with any other retention policy, consumers may still need the messages
	for i := range m.holds.list {
		h := &m.holds.list[i]
		frees = frees || h.Rules&command.HoldFrees != 0
		below = min(below, h.released()+1)
	}
	for i := range m.removals.list { // update a removal that is already running, because a hub's position may have moved back
		if rm := &m.removals.list[i]; rm.kind == removeFreed {
			if !frees || !limits {
				below = 0
			}
			rm.below, m.removals.dirty = below, true
			return nil
		}
	}
	st := m.store.State()
	if !frees || !limits || st.Msgs == 0 || below <= st.First {
		return nil
	}
	if below <= st.Last && m.below("", below) > m.removalBatch() {
		m.begin(r, Removal{kind: removeFreed, below: below})
		return nil
	}
	n, err := m.doPurge("", below, 0)
	if r.Removed += n; err != nil {
		return fmt.Errorf("removing exported messages: %w", err)
	}
	return nil
}

// keeps reports whether an export holds a message that consumers no longer need. In a work queue it
// then marks the message as consumed.
func (m *Machine) keeps(seq uint64) bool {
	if len(m.holds.list) == 0 || m.firstRules() || !m.store.Has(seq) || !m.exports(seq, func(h *hold) bool { return seq > h.released() }) {
		return false
	}
	if m.cfg.Retention == api.WorkQueuePolicy && m.holds.consumed.add(seq) {
		m.holds.dirty = true
		if m.obs != nil {
			if msg, err := m.store.Load(seq); err == nil {
				m.obs.Removed(seq, msg.Subject) // consumers treat the message as removed
			}
		}
	}
	return true
}

// drop is called when a message is removed. If it is a work-queue message that was consumed and
// kept only for an export, drop clears that mark and reports true.
func (m *Machine) drop(seq uint64) bool {
	if len(m.holds.consumed) == 0 || !m.holds.consumed.remove(seq) {
		return false
	}
	m.holds.dirty = true
	return true
}

// pruneConsumed updates the set of consumed work-queue messages that stay for an export. It drops
// the sequences below the stream's first one, which a purge leaves behind. It runs in Apply and not
// at a checkpoint, because replicas checkpoint at different records and must keep the same state.
func (m *Machine) pruneConsumed() {
	if hs := &m.holds; len(hs.consumed) > 0 && hs.consumed.forget(m.store.State().First) {
		hs.dirty = true
	}
}

// holdsVersion is the first byte of the encoded holds.
const holdsVersion = 1

func (hs *holds) appendTo(dst []byte) []byte {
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

func (hs *holds) decode(b []byte) bool {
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
	got := holds{}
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
		*hs = got
	}
	return ok
}
