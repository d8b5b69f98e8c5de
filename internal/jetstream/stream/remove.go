package stream

import (
	"errors"
	"fmt"
	"slices"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// MaxFirstSeq is the highest sequence at which a stream may start, or to which a purge may move it.
// It leaves enough sequences that they never overflow.
const MaxFirstSeq = 1 << 63

// enforce removes the messages that exceed the limits after msg was stored.
func (m *Machine) enforce(msg *storage.Message, r *Result) error {
	if most := m.cfg.MaxMsgsPer; most > 0 {
		left := m.removalBatch()
		if m.removing(removeSubjects) {
			left = 2 // a long removal is already reducing this subject to its limit; here, only keep the subject from growing
		}
		for ; left > 0; left-- {
			ss, ok := m.store.Subject(msg.Subject)
			if !ok || ss.Msgs <= uint64(most) {
				break
			}
			if err := m.removeFirst(msg.Subject, ss.First); err != nil {
				return err
			}
		}
	}
	return m.enforceTotals(msg.Size(), r)
}

// enforceSubjects removes the excess messages after the per-subject limit was lowered.
func (m *Machine) enforceSubjects(r *Result) error {
	if m.store.State().Msgs > m.removalBatch() { // in a large stream even scanning the subjects takes too long for one record
		m.begin(r, Removal{kind: removeSubjects})
		return nil
	}
	limit := uint64(m.cfg.MaxMsgsPer)
	var over []string
	m.store.Subjects("", func(subject string, s storage.SubjectState) bool {
		if s.Msgs > limit {
			over = append(over, subject)
		}
		return true
	})
	slices.Sort(over)
	for _, s := range over {
		if err := m.keepLast(s, limit); err != nil {
			return fmt.Errorf("purging %q to its new limit: %w", s, err)
		}
	}
	return nil
}

// exceeds reports whether state st exceeds the stream's max_msgs or max_bytes. If the parameter
// msgs or bytes is larger than the configured limit, it is used as the limit instead.
func (m *Machine) exceeds(st *storage.State, msgs, bytes uint64) bool {
	cfg := &m.cfg
	if cfg.Discard == api.DiscardNew && !m.firstRules() || st.Msgs == 0 {
		return false // with discard new, even lowered limits remove nothing
	}
	return cfg.MaxMsgs > 0 && st.Msgs > max(uint64(cfg.MaxMsgs), msgs) ||
		cfg.MaxBytes > 0 && st.Bytes > max(uint64(cfg.MaxBytes), bytes) && m.SessionsMaxBytes() == 0
}

// SessionsMaxBytes returns max_bytes if the stream is a queue whose MQTT sessions enforce that limit, and
// otherwise 0. They know which messages to drop. Under older rules the stream removes its oldest ones.
func (m *Machine) SessionsMaxBytes() uint64 {
	if m.rules < RulesFourth || m.cfg.Name != api.MQTTQueue || !m.cfg.IsMQTT() {
		return 0
	}
	return uint64(max(m.cfg.MaxBytes, 0))
}

// enforceTotals removes the oldest messages above the stream's limits. size is the size of the
// message just stored, or 0 if there is none.
func (m *Machine) enforceTotals(size uint64, r *Result) error {
	if m.cfg.MaxMsgs <= 0 && m.cfg.MaxBytes <= 0 {
		return nil
	}
	var msgs, bytes uint64
	under := m.removing(removeTotals)
	if under && size > 0 { // a long removal is already reducing the stream to its limits; here, only make room for this message
		st := m.store.State()
		msgs, bytes = st.Msgs-1, st.Bytes-size
	}
	for left := m.removalBatch(); ; left-- {
		st := m.store.State()
		switch {
		case !m.exceeds(&st, msgs, bytes), m.holds.outlastsLimits(st.First):
			return nil
		case left > 0:
		case under:
			return nil
		default:
			m.begin(r, Removal{kind: removeTotals})
			return nil
		}
		m.countDropped(st.First, st.First)
		if err := m.remove(st.First); err != nil {
			return err
		}
	}
}

func (m *Machine) remove(seq uint64) error {
	var subject string
	var damaged bool
	silent := m.holds.forget(seq) || m.obs == nil
	if !silent {
		msg, err := m.store.Load(seq)
		// Continue if the message is damaged: Store.Remove can remove it anyway.
		damaged = errors.Is(err, storage.ErrCorrupt)
		if err != nil && !damaged {
			return fmt.Errorf("removing message %d: %w", seq, err)
		}
		subject = msg.Subject
	}
	if _, err := m.store.Remove(seq); err != nil {
		return fmt.Errorf("removing message %d: %w", seq, err)
	}
	switch {
	case silent:
	case damaged: // the message's subject is unknown
		m.obs.Purged()
	default:
		m.obs.Removed(seq, subject)
	}
	return nil
}

// removeFirst is like remove, for the first message of the subject name. It does not read the message,
// which could mean unpacking a whole chunk.
func (m *Machine) removeFirst(name string, seq uint64) error {
	silent := m.holds.forget(seq) || m.obs == nil
	if _, err := m.store.Trim(name, 0, 1); err != nil {
		return fmt.Errorf("removing message %d: %w", seq, err)
	}
	if !silent {
		m.obs.Removed(seq, name)
	}
	return nil
}

// doPurge calls [storage.Store.Purge] and notifies the observer.
func (m *Machine) doPurge(pattern string, upto, keep uint64) (uint64, error) {
	purge := func() (uint64, error) { return m.store.Purge(pattern, upto, keep) }
	switch {
	case pattern == "" || pattern == ">":
		return m.removeRange("", upto, keep, purge)
	case !storage.HasWildcard(pattern):
		return m.removeRange(pattern, upto, keep, purge)
	}
	return m.purged(purge())
}

// keepLast removes a subject's messages except the newest ones. The parameter keep is how many
// stay.
func (m *Machine) keepLast(name string, keep uint64) error {
	if m.treatsAsPattern(name) || !storage.HasWildcard(name) {
		_, err := m.doPurge(name, 0, keep)
		return err
	}
	s, _ := m.store.Subject(name)
	_, err := m.removeRange(name, 0, keep, func() (uint64, error) { return m.store.Trim(name, 0, s.Msgs-min(s.Msgs, keep)) })
	return err
}

// purged notifies the observer of a purge if n, the number of removed messages, is not 0. It
// returns its arguments unchanged.
func (m *Machine) purged(n uint64, err error) (uint64, error) {
	if n > 0 && m.obs != nil {
		m.obs.Purged()
	}
	return n, err
}

// removeRange calls the function remove, and reports the affected range of sequences to the
// observer. remove must remove the messages of the subject name below the sequence upto, except for
// as many of the newest as keep says. An empty name means all subjects. Expiry and rollups do this
// many times a second, and the range spares consumers from counting their whole backlog again each
// time.
func (m *Machine) removeRange(name string, upto, keep uint64, remove func() (uint64, error)) (uint64, error) {
	// Make the consumers count all their undelivered messages again if their counts cannot be
	// adjusted by range. That is the case during a long removal, which the counts do not reflect
	// yet, and while the stream keeps consumed work-queue messages, which the counts exclude.
	if m.obs == nil || len(m.removals.list) > 0 || len(m.holds.ConsumedIn(0)) > 0 {
		return m.purged(remove())
	}
	span, ok := m.rangeSpan(name, upto, keep)
	if !ok {
		return m.purged(remove())
	}
	m.obs.RangeRemoving(name, span)
	n, err := remove()
	m.obs.RangeRemoved(name, span)
	return n, err
}

// rangeSpan returns a span that contains all messages that removeRange will remove. It returns
// false if there are none, or if recounting the rest of the stream is cheaper.
func (m *Machine) rangeSpan(name string, upto, keep uint64) (storage.Span, bool) {
	st := m.store.State()
	if upto == 0 || upto > st.Last {
		upto = st.Last + 1
	}
	have := m.count(name, upto)
	if have <= keep {
		return storage.Span{}, false
	}
	if name != "" {
		s, _ := m.store.Subject(name)
		return storage.Span{First: s.First, Last: min(s.Last, upto-1)}, true
	}
	// If keep is not 0 and the stream has gaps, this range ends later than necessary. That is
	// harmless: consumers only count a few more messages again.
	return storage.Span{First: st.First, Last: upto - 1 - keep}, have-keep <= maxAged && have-keep < st.Msgs
}

// Acked removes a message that no consumer needs any more from an interest or work-queue stream. A
// missing message is not an error. Call it only while applying a logged command.
func (m *Machine) Acked(seq uint64) error {
	if m.cfg.Retention == api.LimitsPolicy {
		return nil
	}
	if !m.holds.keeps(seq) {
		return m.Remove(seq)
	}
	if m.cfg.Retention == api.WorkQueuePolicy && m.holds.consume(seq) && m.obs != nil {
		if msg, err := m.store.Load(seq); err == nil {
			m.obs.Removed(seq, msg.Subject) // consumers treat the message as removed
		}
	}
	return nil
}

// Remove is like Acked, but removes the message under any retention policy.
func (m *Machine) Remove(seq uint64) error {
	if err := m.remove(seq); err != nil && !errors.Is(err, storage.ErrNotFound) {
		return fmt.Errorf("stream %q: %w", m.cfg.Name, err)
	}
	return nil
}

// RemoveAll removes all messages of an interest stream that has no consumers or exports left. Like
// Acked, it must be called while applying a command.
func (m *Machine) RemoveAll() error {
	if _, err := m.doPurge("", 0, 0); err != nil {
		return fmt.Errorf("stream %q: %w", m.cfg.Name, err)
	}
	return nil
}

func (m *Machine) deleteMsg(c *command.DeleteMsg, r *Result) error {
	switch {
	case m.cfg.Sealed:
		r.Refused = api.ErrStreamSealed
		return nil
	case m.cfg.DenyDelete:
		r.Refused = api.ErrStreamMsgDeleteFailed.With("err", "message delete not permitted")
		return nil
	}
	if c.Forget {
		m.forgetID(c.Seq)
	}
	m.removingLast(c.Seq)
	err := m.remove(c.Seq)
	if errors.Is(err, storage.ErrNotFound) {
		r.Refused = api.ErrSequenceNotFound.With("seq", c.Seq)
		return nil
	}
	r.Removed = 1
	m.removed.deleted(1, c.Seq)
	return err
}

func (m *Machine) purge(c *command.Purge, r *Result) error {
	switch {
	case m.cfg.Sealed:
		r.Refused = api.ErrStreamSealed
		return nil
	case m.cfg.DenyPurge:
		r.Refused = api.ErrStreamPurgeFailed.With("err", "stream purge not permitted")
		return nil
	}
	if c.Subject == "" || c.Subject == ">" {
		m.removed.PurgedAt = m.store.State().Last
	}
	if c.Keep == 0 && m.hasKeys(c.Subject) {
		if s, ok := m.store.Subject(c.Subject); ok && (c.Seq == 0 || s.Last < c.Seq) {
			m.removingLast(s.Last)
		}
	}
	if m.isLongPurge(c) {
		subject := c.Subject
		if subject == ">" {
			subject = ""
		}
		below := m.store.State().Last + 1
		if c.Seq != 0 {
			below = min(below, c.Seq)
		}
		m.begin(r, Removal{kind: removePurged, subject: subject, below: below, keep: c.Keep})
		return nil
	}
	n, err := m.doPurge(c.Subject, c.Seq, c.Keep)
	if err != nil {
		return fmt.Errorf("purging: %w", err)
	}
	r.Removed = n
	last := m.store.State().Last
	m.purgedKeys(c.Subject, c.Keep, n, last)
	if c.Seq > 0 {
		m.removed.deleted(n, min(last, c.Seq-1))
	} else {
		m.removed.deleted(n, last)
	}
	all := (c.Subject == "" || c.Subject == ">") && c.Keep == 0
	if !m.firstRules() && all && c.Seq > last+1 && c.Seq <= MaxFirstSeq {
		if err := m.skipThrough(c.Seq - 1); err != nil { // the purge reaches beyond the stream's end, so the next message gets the sequence c.Seq
			return fmt.Errorf("purging: %w", err)
		}
		if m.obs != nil {
			m.obs.Purged()
		}
	}
	return nil
}

// isLongPurge reports whether a purge must be split over several records. That is the case if it
// may remove more messages than one record is allowed to, or must scan the subjects of a large
// stream. Removing all messages is cheap.
func (m *Machine) isLongPurge(c *command.Purge) bool {
	st, most := m.store.State(), m.removalBatch()
	switch {
	case st.Msgs <= most:
		return false
	case c.Subject == "" || c.Subject == ">":
		if c.Keep == 0 && (c.Seq == 0 || c.Seq > st.Last) {
			return false
		}
		below := st.Last + 1
		if c.Seq != 0 {
			below = min(below, c.Seq)
		}
		return m.below("", below) > most+c.Keep
	case storage.HasWildcard(c.Subject):
		return c.Keep == 0
	}
	ss, _ := m.store.Subject(c.Subject)
	return ss.Msgs > most
}
