package stream

import (
	"encoding/binary"
	"fmt"
	"math"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// A purge or a lower limit may remove millions of messages. Nobody is to wait for that
// where the records of all streams are applied: so one record removes up to a slice of
// them, and leaves what is more to further ones, each of which says how many it removes.
//
//	Purge, SetConfig, Publish ── begins ──► removal ◄── goes on ── Sweep, Sweep, …
//
// What is left to be removed is part of the stream's state: each replay cuts alike, and
// a restart goes on. Until a removal ends, the stream may exceed the limit by what is left
// of it, and never by more than before.

// KeyRemovals is the key of removals under way in the keyed state.
const KeyRemovals = "removals"

// DefaultRemovalBatch is how many messages one record removes, if it does not say so itself.
const DefaultRemovalBatch = 1024

// removalKind tells what a removal removes.
type removalKind uint8

const (
	removePurged   removalKind = 1 // what a purge selects
	removeSubjects removalKind = 2 // what exceeds the limit of messages per subject
	removeTotals   removalKind = 3 // what exceeds the limits of the stream
	// findTTLs removes nothing: it looks for messages with a time to live.
	findTTLs removalKind = 4
	// removeFreed removes what hubs have, below a sequence.
	removeFreed removalKind = 5
)

// Removal is one that is under way.
type Removal struct {
	ID      uint64
	kind    removalKind
	subject string // of a purge: a pattern, or empty
	below   uint64 // of a purge: the first sequence that stays; findTTLs: the next to look at
	keep    uint64 // of a purge: how many below that stay, too; findTTLs: the last to look at
	removed uint64
}

// Ended is a removal that has come to its end.
type Ended struct{ ID, Removed uint64 }

// removals are those under way, oldest first.
type removals struct {
	list      []Removal
	last      uint64 // ID given out last
	batchSize uint64
	dirty     bool // no checkpoint has them
}

// Cut sets how many messages one record removes if it does not say so itself. It has to
// be the same in each replay of a log.
func (m *Machine) Cut(slice int) { m.removals.batchSize = uint64(slice) }

// removalBatch returns how many messages a record removes at once. The first rules have no
// limit.
func (m *Machine) removalBatch() uint64 {
	if m.firstRules() {
		return math.MaxUint64
	}
	return m.removals.batchSize
}

// Removal returns the next removal to go on with; nil if none is under way.
func (m *Machine) Removal() *Removal {
	if len(m.removals.list) == 0 {
		return nil
	}
	r := m.removals.list[0]
	return &r
}

// Scan returns the pattern of the subjects that have to be looked through for the
// removal, and named; false if the machine finds its messages itself.
func (r *Removal) Scan() (pattern string, ok bool) {
	return r.subject, r.kind == removeSubjects || r.kind == removePurged && r.subject != "" && storage.HasWildcard(r.subject)
}

// Takes returns how many messages of a subject the removal would remove at most.
func (r *Removal) Takes(cfg *api.StreamConfig, s storage.SubjectState) uint64 {
	switch {
	case r.kind == removePurged && s.First < r.below:
		return s.Msgs
	case r.kind == removeSubjects && cfg.MaxMsgsPer > 0 && s.Msgs > uint64(cfg.MaxMsgsPer):
		return s.Msgs - uint64(cfg.MaxMsgsPer)
	}
	return 0
}

// begin leaves a removal to further records.
func (m *Machine) begin(r *Result, rm Removal) {
	rs := &m.removals
	rs.last++
	rm.ID = rs.last
	rs.list = append(rs.list, rm)
	rs.dirty = true
	r.Begun = append(r.Begun, rm.ID)
}

// removing reports whether a removal of that kind is under way.
func (m *Machine) removing(kind removalKind) bool {
	for i := range m.removals.list {
		if m.removals.list[i].kind == kind {
			return true
		}
	}
	return false
}

// sweep goes on with a removal.
func (m *Machine) sweep(c *command.Sweep, r *Result) error {
	at := -1
	for i := range m.removals.list {
		if m.removals.list[i].ID == c.Removal {
			at = i
		}
	}
	if at < 0 {
		return nil
	}
	rm := &m.removals.list[at]
	_, scan := rm.Scan()
	var ended bool
	var err error
	switch {
	case rm.kind == removeTotals:
		r.Removed, ended, err = m.cutTotals(c.Remove)
	case rm.kind == findTTLs:
		r.Through, err = m.findTTLs(rm, c.Remove)
		ended = rm.below > rm.keep
	case scan:
		err = m.cutSubjects(rm, c, r)
		ended = c.Last && r.Through == len(c.Subjects)
	default:
		r.Removed, ended, err = m.cutPurged(rm.subject, rm.below, rm.keep, c.Remove)
	}
	rm.removed += r.Removed
	if rm.kind == removePurged {
		m.removed.deleted(r.Removed, rm.below-1)
	}
	if ended && rm.removed > 0 && m.obs != nil {
		m.obs.Purged() // once: each consumer looks at all that it waits for
	}
	m.removals.dirty = true
	if ended {
		r.Ended = append(r.Ended, Ended{rm.ID, rm.removed})
		m.removals.list = append(m.removals.list[:at:at], m.removals.list[at+1:]...)
	}
	if err != nil {
		return fmt.Errorf("removing messages: %w", err)
	}
	return nil
}

// cutSubjects goes on with a removal of the subjects that a record names. r says how
// many of them it has come to the end of.
func (m *Machine) cutSubjects(rm *Removal, c *command.Sweep, r *Result) error {
	for _, subject := range c.Subjects {
		left := c.Remove - min(r.Removed, c.Remove)
		if left == 0 {
			return nil
		}
		n, done, err := uint64(0), true, error(nil)
		if rm.kind == removePurged {
			if storage.MatchSubject(rm.subject, subject) {
				n, done, err = m.cutPurged(subject, rm.below, 0, left)
			}
		} else if s, ok := m.store.Subject(subject); ok {
			if over := rm.Takes(&m.cfg, s); over > 0 {
				n, done, err = m.trim(subject, 0, over, left)
			}
		}
		r.Removed += n
		if err != nil || !done {
			return err
		}
		r.Through++
	}
	return nil
}

// cutPurged removes the messages of a subject (all if empty) below a sequence, but the last
// keep of them, and most at the most. It reports whether that was all.
func (m *Machine) cutPurged(subject string, below, keep, most uint64) (n uint64, done bool, err error) {
	have := m.below(subject, below)
	if have <= keep {
		return 0, true, nil
	}
	return m.trim(subject, below, have-keep, most)
}

// below is count by the rules of the record.
func (m *Machine) below(name string, seq uint64) uint64 {
	if !m.treatsAsPattern(name) {
		return m.count(name, seq)
	}
	s, _ := m.store.Subject(name)
	if s.Last < seq {
		return s.Msgs
	}
	return s.Msgs - min(m.store.NumPending(storage.Filter{Patterns: []string{name}}, seq), s.Msgs)
}

// count returns how many messages a stored subject (all if empty) has below a sequence.
func (m *Machine) count(name string, below uint64) uint64 {
	var f storage.Filter
	if name != "" {
		f = storage.Named(name)
	}
	return m.store.NumIn(f, []storage.Span{{Last: max(below, 1) - 1}})
}

// trim removes the first n messages of a subject, but most at the most.
func (m *Machine) trim(subject string, below, n, most uint64) (removed uint64, done bool, err error) {
	removed, err = m.store.Trim(subject, below, min(n, most))
	return removed, removed >= n || removed < min(n, most), err // fewer than counted: there are no others
}

// cutTotals removes the oldest messages beyond the stream's limits, but most at the
// most. It reports whether the stream is within them.
func (m *Machine) cutTotals(most uint64) (n uint64, done bool, err error) {
	for ; ; n++ {
		st := m.store.State()
		if !m.exceeds(&st, 0, 0) || m.guarded(st.First) {
			return n, true, nil
		}
		if n == most {
			return n, false, nil
		}
		m.countDropped(st.First, st.First)
		m.drop(st.First)
		if _, err := m.store.Remove(st.First); err != nil {
			return n, false, err
		}
	}
}

// removalsVersion begins the keyed state of removals.
const removalsVersion = 1

func (rs *removals) appendTo(dst []byte) []byte {
	dst = binary.AppendUvarint(append(dst, removalsVersion), rs.last)
	for i := range rs.list {
		r := &rs.list[i]
		dst = append(dst, byte(r.kind))
		for _, v := range []uint64{r.ID, r.below, r.keep, r.removed, uint64(len(r.subject))} {
			dst = binary.AppendUvarint(dst, v)
		}
		dst = append(dst, r.subject...)
	}
	return dst
}

func (rs *removals) decode(b []byte) error {
	bad := fmt.Errorf("%w: removals under way", command.ErrMalformed)
	if len(b) == 0 || b[0] != removalsVersion {
		return bad
	}
	b = b[1:]
	ok := true
	next := func() uint64 {
		v, n := binary.Uvarint(b)
		b, ok = b[max(n, 0):], ok && n > 0
		return v
	}
	read := removals{batchSize: rs.batchSize, last: next()}
	for ok && len(b) > 0 {
		r := Removal{kind: removalKind(b[0])}
		b = b[1:]
		r.ID, r.below, r.keep, r.removed = next(), next(), next(), next()
		n := next()
		if !ok || n > uint64(len(b)) || r.kind < removePurged || r.kind > removeFreed {
			return bad
		}
		r.subject, b = string(b[:n]), b[n:]
		read.list = append(read.list, r)
	}
	if !ok {
		return bad
	}
	*rs = read
	return nil
}
