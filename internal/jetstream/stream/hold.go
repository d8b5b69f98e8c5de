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

// An export holds messages until its hub has them. Where consumers decide what a stream
// keeps, it is one more that has to be done with a message; a work queue remembers which
// messages are consumed and held, so that nobody gets them again. A stream that was made for
// the export alone is emptied by it. What the limits of other streams may remove the export says.
//
//	hub has it ── Hold, one record for many ──► may go, if consumers say so, too

// KeyHolds is the key of the holds in the keyed state.
const KeyHolds = "holds"

// holds are those of a stream.
type holds struct {
	list     []hold
	consumed spans // of a work queue: held, and of no use to consumers
	dirty    bool  // no checkpoint has them
	counted  bool  // no checkpoint has their counts
}

type hold struct {
	command.Hold
	// lost is how many messages limits have removed that the hub lacked, the last of them at
	// lostAt.
	lost, lostAt uint64
	taken        uint64 // see tally.go
	// begins is up to where no message is lacked, and found says that the one there is. Both
	// follow from what is stored.
	begins uint64
	found  bool
	copies copies // if the export has a keep
}

// covers reports whether the export has messages on a subject.
func (h *hold) covers(subj string) bool {
	return len(h.Subjects) == 0 || slices.ContainsFunc(h.Subjects, func(p string) bool { return subject.Matches(p, subj) })
}

// filter selects the messages of the export.
func (h *hold) filter() storage.Filter { return storage.Filter{Patterns: h.Subjects} }

// Holds returns the exports that hold messages, by their names at the hub. The list is not to
// be changed. By the first rules none does.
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

// LostBy returns how many messages of an export limits have removed that its hub lacks, and
// the sequence of the last one.
func (m *Machine) LostBy(to string) (n, last uint64) {
	for i := range m.holds.list {
		if h := &m.holds.list[i]; h.To == to {
			return h.lost, h.lostAt
		}
	}
	return 0, 0
}

// Consumed reports whether a message waits for a hub only.
func (m *Machine) Consumed(seq uint64) bool { return m.holds.consumed.has(seq) }

// ConsumedIn returns the sequences from seq on of which some wait for a hub only, ascending.
func (m *Machine) ConsumedIn(seq uint64) []storage.Span { return m.holds.consumed.from(seq) }

// Outbox reports whether the stream is a work queue that an export empties.
func (m *Machine) Outbox() bool {
	return m.cfg.Retention == api.WorkQueuePolicy && slices.ContainsFunc(m.holds.list, func(h hold) bool { return h.Rules&command.HoldOutbox != 0 })
}

// Sent reports whether an export that empties the work queue has delivered the message.
func (m *Machine) Sent(seq uint64, subj string) bool {
	return slices.ContainsFunc(m.holds.list, func(h hold) bool {
		return h.Rules&command.HoldOutbox != 0 && seq <= h.Through && h.covers(subj)
	})
}

// holdsNew reports whether an export wants a message that is being stored.
func (m *Machine) holdsNew(subj string) bool {
	return slices.ContainsFunc(m.holds.list, func(h hold) bool { return h.covers(subj) })
}

// held reports whether an export that f selects holds a message. The first rules know of none:
// what an older version of the program has removed is gone, and what it took has been acknowledged.
func (m *Machine) held(seq uint64, f func(*hold) bool) bool {
	return !m.firstRules() && m.lacks(seq, f)
}

// lacks reports whether the hub of an export that f selects lacks a message. One that is damaged
// it lacks: what it was cannot be told.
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

// hold takes what an export says.
func (m *Machine) hold(c *command.Hold, r *Result) error {
	if evict, ok := c.Evict(); ok {
		return m.evict(evict, r)
	}
	hs := &m.holds
	i, found := slices.BinarySearchFunc(hs.list, c.To, func(h hold, to string) int { return strings.Compare(h.To, to) })
	st := m.store.State()
	from, to := c.Through, min(c.Through, st.Last) // what may go now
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
	if s := hs.consumed.from(0); len(s) > 0 && s[0].First <= low { // an older version of the program may have left some
		from = min(from, s[0].First-1)
	}
	r.Released = storage.Span{First: max(from+1, st.First), Last: to}
	if err := m.free(r); err != nil {
		return err
	}
	return m.enforceTotals(0, r)
}

// free removes what all exports have, if the stream is there for them.
func (m *Machine) free(r *Result) error {
	frees, below := false, uint64(math.MaxUint64)
	limits := m.cfg.Retention == api.LimitsPolicy // otherwise consumers have a say
	for i := range m.holds.list {
		h := &m.holds.list[i]
		frees = frees || h.Rules&command.HoldFrees != 0
		below = min(below, h.released()+1)
	}
	for i := range m.removals.list { // a hub may have gone back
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
		return fmt.Errorf("removing what hubs have: %w", err)
	}
	return nil
}

// keeps reports whether an export holds a message that consumers are done with, and then takes
// note of that.
func (m *Machine) keeps(seq uint64) bool {
	if len(m.holds.list) == 0 || m.firstRules() || !m.store.Has(seq) || !m.exports(seq, func(h *hold) bool { return seq > h.released() }) {
		return false
	}
	if m.cfg.Retention == api.WorkQueuePolicy && m.holds.consumed.add(seq) {
		m.holds.dirty = true
		if m.obs != nil {
			if msg, err := m.store.Load(seq); err == nil {
				m.obs.Removed(seq, msg.Subject) // to them it is
			}
		}
	}
	return true
}

// drop forgets that a message is consumed, as it is being removed. It reports whether it was.
func (m *Machine) drop(seq uint64) bool {
	if len(m.holds.consumed) == 0 || !m.holds.consumed.remove(seq) {
		return false
	}
	m.holds.dirty = true
	return true
}

// pruneConsumed forgets consumed messages below the first one, which a purge leaves behind.
// It is part of Apply, because replicas make their checkpoints at different records.
func (m *Machine) pruneConsumed() {
	if hs := &m.holds; len(hs.consumed) > 0 && hs.consumed.forget(m.store.State().First) {
		hs.dirty = true
	}
}

// holdsVersion begins the keyed state of holds.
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
