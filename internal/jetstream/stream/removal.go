package stream

import (
	"encoding/binary"
	"fmt"
	"math"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// A purge or a lowered limit may remove millions of messages. One goroutine applies the records of
// all streams, and must not block for that long. So one record removes only a limited number of
// messages (see SetRemovalBatch). If more have to go, the record starts a [Removal], which Sweep
// records continue. Each Sweep record states how many messages it removes.
//
//	Purge, SetConfig, Publish ── starts ──► removal ◄── continues ── Sweep, Sweep, …
//
// Unfinished removals are part of the stream's state, so every replay splits the work in the same
// way, and a restart resumes it. Until a removal ends, the stream may exceed its limit by the
// remaining messages, but never by more than before.

// KeyRemovals is the store key under which unfinished removals of messages are saved.
const KeyRemovals = "removals"

// DefaultRemovalBatch is the default limit on the messages that one record removes.
const DefaultRemovalBatch = 1024

// removalKind identifies the messages that a removal removes.
type removalKind uint8

const (
	removePurged   removalKind = 1 // messages that a purge selects
	removeSubjects removalKind = 2 // messages above the per-subject limit
	removeTotals   removalKind = 3 // messages above max_msgs or max_bytes
	// findTTLs removes nothing. It scans for messages with a TTL.
	findTTLs removalKind = 4
	// removeFreed removes the messages of a capture stream that no export needs any more.
	removeFreed removalKind = 5
)

// Removal is a removal of many messages, such as a purge, that is not finished yet. Sweep records
// continue it.
type Removal struct {
	ID      uint64
	kind    removalKind
	subject string // purge: subject filter, or empty
	below   uint64 // purge: first sequence to keep; findTTLs: next sequence to scan
	keep    uint64 // purge: how many of the newest selected messages stay; findTTLs: last sequence to scan
	removed uint64
}

// Ended is the result of a finished removal.
type Ended struct{ ID, Removed uint64 }

// removals holds the unfinished removals, oldest first.
type removals struct {
	list      []Removal
	last      uint64 // last assigned ID
	batchSize uint64
	dirty     bool // changed since the last checkpoint
}

// SetRemovalBatch sets how many messages one record may remove, unless the record states a limit
// itself. The value must be the same in every replay of a log.
func (m *Machine) SetRemovalBatch(slice int) { m.removals.batchSize = uint64(slice) }

// removalBatch returns the limit on the messages that one record removes. Version 1 of the replay
// rules has no limit.
func (m *Machine) removalBatch() uint64 {
	if m.firstRules() {
		return math.MaxUint64
	}
	return m.removals.batchSize
}

// Removal returns a copy of the oldest unfinished removal, or nil.
func (m *Machine) Removal() *Removal {
	if len(m.removals.list) == 0 {
		return nil
	}
	r := m.removals.list[0]
	return &r
}

// Scan reports whether this removal works subject by subject. If so, the proposer must find the
// subjects that match the returned pattern and list them in its Sweep records. Otherwise the
// machine finds the messages itself.
func (r *Removal) Scan() (pattern string, ok bool) {
	return r.subject, r.kind == removeSubjects || r.kind == removePurged && r.subject != "" && storage.HasWildcard(r.subject)
}

// Takes returns an upper bound of the number of messages that the removal would remove from a
// subject whose state is s.
func (r *Removal) Takes(cfg *api.StreamConfig, s storage.SubjectState) uint64 {
	switch {
	case r.kind == removePurged && s.First < r.below:
		return s.Msgs
	case r.kind == removeSubjects && cfg.MaxMsgsPer > 0 && s.Msgs > uint64(cfg.MaxMsgsPer):
		return s.Msgs - uint64(cfg.MaxMsgsPer)
	}
	return 0
}

// Spares returns how many of a subject's messages the removal would leave.
func (r *Removal) Spares(cfg *api.StreamConfig, store storage.Store, subject string) uint64 {
	if r.kind == removePurged {
		return store.NumPending(storage.Named(subject), r.below)
	}
	return uint64(max(cfg.MaxMsgsPer, 0))
}

// begin starts a long removal of messages, which later Sweep records carry out.
func (m *Machine) begin(r *Result, rm Removal) {
	rs := &m.removals
	rs.last++
	rm.ID = rs.last
	rs.list = append(rs.list, rm)
	rs.dirty = true
	r.Begun = append(r.Begun, rm.ID)
}

// removing reports whether a removal of the given kind is unfinished.
func (m *Machine) removing(kind removalKind) bool {
	for i := range m.removals.list {
		if m.removals.list[i].kind == kind {
			return true
		}
	}
	return false
}

// sweep applies a Sweep record, which continues a long removal of messages.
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
		m.purgedKeys(rm.subject, rm.keep, r.Removed, rm.below-1)
	}
	if ended && rm.removed > 0 && m.obs != nil {
		m.obs.Purged() // notify the consumers only at the end of the removal, because each then checks all its pending messages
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

// cutSubjects continues a removal for the subjects that a record lists. It sets r.Through to the
// number of completed subjects.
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

// cutPurged removes a subject's messages below a sequence. An empty subject means all subjects. The
// parameter keep is how many of the newest such messages stay, and most is the maximum number to
// remove in this call. cutPurged reports whether the purge is complete.
func (m *Machine) cutPurged(subject string, below, keep, most uint64) (n uint64, done bool, err error) {
	have := m.below(subject, below)
	if have <= keep {
		return 0, true, nil
	}
	return m.trim(subject, below, have-keep, most)
}

// below counts a subject's messages below the sequence seq, as the method count does. But under
// older replay rules it treats "*" and ">" in a stored subject as wildcards, as older versions did.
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

// count returns the number of messages below a sequence that have exactly the subject name. An
// empty name counts all subjects.
func (m *Machine) count(name string, below uint64) uint64 {
	var f storage.Filter
	if name != "" {
		f = storage.Named(name)
	}
	return m.store.NumIn(f, []storage.Span{{Last: max(below, 1) - 1}})
}

// trim removes the first n messages of a subject. The parameter most limits how many it removes in
// this call.
func (m *Machine) trim(subject string, below, n, most uint64) (removed uint64, done bool, err error) {
	removed, err = m.store.Trim(subject, below, min(n, most))
	return removed, removed >= n || removed < min(n, most), err // removing fewer than requested means that none are left
}

// cutTotals removes the oldest messages while the stream exceeds max_msgs or max_bytes. The
// parameter most limits how many it removes in this call. It reports whether it is done.
func (m *Machine) cutTotals(most uint64) (n uint64, done bool, err error) {
	for ; ; n++ {
		st := m.store.State()
		if !m.exceeds(&st, 0, 0) || m.holds.outlastsLimits(st.First) {
			return n, true, nil
		}
		if n == most {
			return n, false, nil
		}
		m.countDropped(st.First, st.First)
		m.holds.forget(st.First)
		if _, err := m.store.Remove(st.First); err != nil {
			return n, false, err
		}
	}
}

// removalsVersion is the first byte of the encoded removals.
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
	bad := fmt.Errorf("%w: unfinished removals", command.ErrMalformed)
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
