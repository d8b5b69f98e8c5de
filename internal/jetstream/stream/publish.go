package stream

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// prepared is a message that is being checked before it is stored.
type prepared struct {
	msg storage.Message
	h   headers
	ttl time.Duration
	cmd command.Publish // held by value, because a pointer would make every command escape to the heap
	// trial is set if the message is only being checked, so no state may change; see [Machine.Try].
	trial bool
	// fast marks a message of a fast batch. Its atomic batch headers are ignored.
	fast bool
	// pattern says that the subject of a rollup is a pattern.
	pattern bool
}

// staged accumulates the effect of a batch's earlier messages, which are not stored yet.
type staged struct {
	subjects map[string]stagedSubject
	ids      map[string]struct{}
	latest   map[string]*storage.Message // each subject's last message; nil unless the stream has counters or schedules
	seqs     uint64                      // number of sequences that the earlier messages use, including messages that no consumer needs
	msgs     uint64
	bytes    uint64
}

// next returns how far the next message's sequence will be beyond the stream's last sequence.
func (b *staged) next() uint64 {
	if b == nil {
		return 1
	}
	return b.seqs + 1
}

type stagedSubject struct{ last, msgs uint64 }

func (m *Machine) publish(c *command.Publish, fast bool, r *Result) error {
	p := prepared{fast: fast}
	if err := m.prepare(&p, c, nil, r); err != nil || r.Refused != nil || r.Duplicate {
		return err
	}
	return m.putPublished(&p, r)
}

// putPublished is [Machine.put] for a message from a client. Only such a message starts a schedule.
func (m *Machine) putPublished(p *prepared, r *Result) error {
	err := m.put(p, r)
	if err == nil && m.cfg.AllowMsgSchedules {
		m.schedules.trackPublished(p)
	}
	return err
}

// batch stores all messages of a batch, or none if any is refused.
func (m *Machine) batch(c *command.Batch, r *Result) error {
	b := &staged{subjects: map[string]stagedSubject{}, ids: map[string]struct{}{}}
	if m.rewrites() {
		b.latest = map[string]*storage.Message{}
	}
	list := make([]prepared, len(c.Msgs))
	for i := range c.Msgs {
		p := &list[i]
		if err := m.prepare(p, &c.Msgs[i], b, r); err != nil || r.Refused != nil {
			return err
		}
		b.seqs++
		own := b.subjects[p.msg.Subject]
		if seq := m.store.State().Last + b.seqs; m.firstRules() || m.holds.wanted(seq, p.msg.Subject) {
			b.msgs++
			b.bytes += p.msg.Size()
			own = stagedSubject{seq, own.msgs + 1}
		}
		b.subjects[p.msg.Subject] = own // the subject counts as written even if no consumer needs the message
		if b.latest != nil {
			b.latest[p.msg.Subject] = &p.msg
		}
		if p.h.msgID != "" {
			b.ids[p.h.msgID] = struct{}{}
		}
	}
	if exceeded, err := m.admitSum(list); err != nil {
		return err
	} else if exceeded != "" {
		r.Refused = api.ErrStreamStoreFailed.With("err", string(exceeded))
		return nil
	}
	for i := range list {
		if err := m.putPublished(&list[i], r); err != nil {
			return err
		}
	}
	if len(list) > 0 {
		r.Before = uint64(len(list)) - 1
	}
	return nil
}

// prepare checks whether a message may be stored, and puts any refusal into r. b is nil unless the
// message belongs to an atomic batch.
func (m *Machine) prepare(p *prepared, c *command.Publish, b *staged, r *Result) error {
	cfg := &m.cfg
	if cfg.Sealed {
		r.Refused = api.ErrStreamSealed
		return nil
	}
	if cfg.MaxMsgSize >= 0 && len(c.Header)+len(c.Data) > int(cfg.MaxMsgSize) {
		r.Refused = api.ErrStreamMessageExceedsMaximum
		return nil
	}
	published := c.Subject
	c.Subject = m.mapped(c.Subject, c.Time, b.next())
	if c.Subject == "" || len(c.Subject) > storage.MaxSubject {
		r.Refused = api.ErrBadRequest
		return nil
	}
	p.cmd = *c
	p.msg = storage.Message{Time: m.stamp(c.Time), Subject: c.Subject, Header: c.Header, Data: c.Data}
	if len(c.Header) > 0 {
		if len(c.Header) > maxHeader {
			r.Refused = api.ErrStreamHeaderExceedsMaximum
			return nil
		}
	}
	if len(c.Header) > 0 && (cfg.Name != api.MQTTQueue || !cfg.IsMQTT()) { // the headers of a queued message are meant for other streams
		p.h = parseHeaders(c.Header)
		requested := p.h.rollup != "" // a schedule becomes a rollup by itself
		if err := m.checkHeaders(p, b, r); err != nil || r.Refused != nil || r.Duplicate {
			return err
		}
		if requested && p.h.rollup == "sub" {
			r.Refused = m.checkPatternRollup(p, published, b)
			if r.Refused != nil {
				return nil
			}
		}
	}
	if cfg.AllowMsgCounter {
		if err := m.increment(p, b, r); err != nil || r.Refused != nil {
			return err
		}
	}
	if m.rewrites() {
		r.Refused = m.checkSize(&p.msg)
		if r.Refused != nil {
			return nil
		}
	}
	return m.makeRoom(p, b, r)
}

// rewrites reports whether the stream has counters or schedules, whose messages it changes before it
// stores them.
func (m *Machine) rewrites() bool { return m.cfg.AllowMsgCounter || m.cfg.AllowMsgSchedules }

// Fits reports whether a message is within the limits of its size.
func Fits(cfg *api.StreamConfig, header, data []byte) bool {
	return len(header) <= maxHeader && (cfg.MaxMsgSize < 0 || len(header)+len(data) <= int(cfg.MaxMsgSize))
}

// checkSize returns an error if a message that the machine has built is too large.
func (m *Machine) checkSize(msg *storage.Message) *api.Error {
	switch most := int(m.cfg.MaxMsgSize); {
	case most >= 0 && len(msg.Header)+len(msg.Data) > most, msg.Subject == "", len(msg.Subject) > storage.MaxSubject:
		return api.ErrStreamMessageExceedsMaximum
	case len(msg.Header) > maxHeader:
		return api.ErrStreamHeaderExceedsMaximum
	}
	return nil
}

// makeRoom evicts the messages that exports can spare, and puts a refusal into r if a limit still keeps
// the message out.
func (m *Machine) makeRoom(p *prepared, b *staged, r *Result) error {
	if !m.holds.empty() && !p.trial {
		if err := m.evictSpare(p, b); err != nil {
			return err
		}
	}
	exceeded, err := m.admit(p.msg.Subject, p.msg.Size(), p.h.rollup != "", b)
	if err == nil && exceeded != "" {
		r.Refused = api.ErrStreamStoreFailed.With("err", string(exceeded))
	}
	return err
}

// checkHeaders checks the conditions in a message's headers. The order of the checks decides which
// error clients see if several fail.
func (m *Machine) checkHeaders(p *prepared, b *staged, r *Result) error {
	h := &p.h
	if h.batch && b == nil && !p.fast {
		r.Refused = api.ErrAtomicPublishDisabled
		return nil
	}
	r.Refused = m.checkFeatures(p)
	if r.Refused != nil {
		return nil
	}
	if h.expectedStream != "" && h.expectedStream != m.cfg.Name {
		r.Refused = api.ErrStreamNotMatch
		return nil
	}
	if h.ttl != "" {
		d, ok := parseTTL(h.ttl)
		switch {
		case !ok && (m.cfg.AllowMsgTTL || b == nil):
			r.Refused = api.ErrMessageTTLInvalid
			return nil
		case !m.cfg.AllowMsgTTL && (d != 0 || !ok):
			r.Refused = api.ErrMessageTTLDisabled
			return nil
		}
		p.ttl = d
		m.outliveMarker(p)
	}
	switch {
	case h.hasSubjSeq:
		subject := p.msg.Subject
		if h.expectedSubj != "" {
			subject = h.expectedSubj
		}
		if b != nil && !m.firstRules() {
			if _, written := b.subjects[subject]; written { // refuse: an earlier message of the batch has this subject, and the client cannot know its sequence
				r.Refused = api.ErrStreamWrongLastSequenceConstant
				return nil
			}
		}
		last, err := m.lastOf(subject, h.expectedSubj == "", b)
		if err != nil {
			return err
		}
		if last != h.subjSeq {
			r.Refused = api.ErrStreamWrongLastSequence.With("seq", last)
			return nil
		}
	case h.expectedSubj != "":
		r.Refused = api.ErrStreamExpectedLastSeqPerSubjectInvalid
		return nil
	}
	if h.expectedMsgs != "" && m.rules >= RulesFourth {
		r.Refused = m.checkExpectedMsgs(h.expectedMsgs)
		if r.Refused != nil {
			return nil
		}
	}
	if h.hasLastSeq {
		last := m.store.State().Last
		if b != nil {
			last += b.seqs
		}
		switch {
		case last != h.lastSeq:
			r.Refused = api.ErrStreamWrongLastSequence.With("seq", last)
			return nil
		case b != nil && b.seqs > 0 && !m.firstRules():
			r.Refused = api.ErrStreamWrongLastSequenceConstant
			return nil
		}
	}
	if m.cfg.AllowMsgSchedules {
		if err := m.schedules.checkScheduling(p, b, r); err != nil || r.Refused != nil {
			return err
		}
	}
	if h.msgID != "" && m.cfg.Duplicates > 0 {
		seq, known := m.original(p)
		switch {
		case b == nil && known:
			r.Seq, r.Duplicate = seq, true
			r.Differs = m.differs(h.msgID, content{p.cmd.Subject, p.cmd.Data})
			return nil
		case b != nil:
			if _, twice := b.ids[h.msgID]; twice || known {
				r.Refused = api.ErrAtomicPublishContainsDuplicateMessage
				return nil
			}
		}
	}
	if h.expectedLastID != "" {
		switch {
		case b != nil:
			r.Refused = api.ErrAtomicPublishUnsupportedHeaderBatch.With("header", HeaderExpectedLastID)
			return nil
		case h.expectedLastID != m.lastID:
			r.Refused = api.ErrStreamWrongLastMsgID.With("id", m.lastID)
			return nil
		}
	}
	if h.rollup != "" && !m.firstRules() {
		h.rollup = strings.ToLower(h.rollup)
	}
	if h.rollup != "" {
		switch {
		case !m.cfg.AllowRollup || m.cfg.DenyPurge:
			r.Refused = api.ErrStreamRollupFailed.With("err", "rollup not permitted")
		case h.rollup != "sub" && h.rollup != "all":
			r.Refused = api.ErrStreamRollupFailed.With("err", fmt.Sprintf("rollup value invalid: %q", h.rollup))
		case b == nil || m.firstRules():
		case h.rollup == "all" && b.seqs > 0, h.rollup == "sub" && b.subjects[p.msg.Subject].msgs > 0: // refuse: the rollup would remove earlier messages of the same batch
			r.Refused = api.ErrStreamRollupFailed.With("err", "batch rollup "+h.rollup+" invalid")
		}
	}
	return nil
}

// checkFeatures returns an error for a header that asks for something that the stream does not allow.
func (m *Machine) checkFeatures(p *prepared) *api.Error {
	h := &p.h
	if !m.rewrites() && (h.refused != nil || m.firstRules()) {
		return h.refused
	}
	if refused := m.checkIncrement(p); refused != nil {
		return refused
	}
	switch {
	case h.sourced:
		return api.ErrMessageSourceHdrNotAllowed
	case m.cfg.AllowMsgSchedules:
		return nil
	case h.schedule:
		return api.ErrMessageSchedulesDisabled
	}
	return h.schedules(p.msg.Subject)
}

// lastOf returns the sequence of the last message that matches a pattern, or 0. If own is set,
// pattern is the message's own subject and is matched literally.
func (m *Machine) lastOf(pattern string, own bool, b *staged) (uint64, error) {
	if own && storage.HasWildcard(pattern) && !m.treatsAsPattern(pattern) {
		s, _ := m.store.Subject(pattern) // no need to look at the batch: if it had an earlier message on this subject, it would already be refused
		return s.Last, nil
	}
	var last uint64
	if b != nil {
		for s, st := range b.subjects {
			if storage.MatchSubject(pattern, s) {
				last = max(last, st.last)
			}
		}
	}
	if last > 0 {
		return last, nil
	}
	msg, err := m.store.LoadLast(pattern, 0)
	if seq, damaged := storage.Damaged(err); damaged {
		return seq, nil
	}
	if err != nil && !errors.Is(err, storage.ErrNotFound) {
		return 0, fmt.Errorf("loading the last message of %q: %w", pattern, err)
	}
	return msg.Seq, nil
}

// limit is the error text for an exceeded limit. It is empty if no limit is exceeded.
type limit string

const (
	maxMsgsPer limit = "maximum messages per subject exceeded"
	maxMsgs    limit = "maximum messages exceeded"
	maxBytes   limit = "maximum bytes exceeded"
)

// SubjectFull reports whether a message was refused because of the per-subject limit.
func SubjectFull(refused *api.Error) bool { return refused.Description == string(maxMsgsPer) }

// admit returns the limit that keeps a message from being stored, or "". A rollup is exempt from
// the per-subject limit, because it removes the subject's other messages.
func (m *Machine) admit(subject string, size uint64, rollsUp bool, b *staged) (limit, error) {
	cfg := &m.cfg
	if cfg.Discard != api.DiscardNew {
		return m.full(subject, size, b)
	}
	var msgs, bytes uint64 // totals of the batch's earlier messages
	var own stagedSubject
	if b != nil {
		msgs, bytes, own = b.msgs, b.bytes, b.subjects[subject]
	}
	st := m.store.State()
	if !m.firstRules() && !m.holds.wanted(st.Last+b.next(), subject) {
		return "", nil
	}
	// A message that replaces another on its subject needs only the difference in size.
	freed, full, err := m.replaced(subject, own)
	if err != nil {
		return "", err
	}
	if full && cfg.DiscardNewPer && (m.firstRules() || !rollsUp) {
		return maxMsgsPer, nil
	}
	if cfg.MaxMsgs > 0 && st.Msgs+msgs >= uint64(cfg.MaxMsgs) && !full {
		return maxMsgs, nil
	}
	if cfg.MaxBytes > 0 && st.Bytes-freed+bytes+size > uint64(cfg.MaxBytes) && (m.firstRules() || size > freed) {
		return maxBytes, nil
	}
	return "", nil
}

// full returns the limit that a new message exceeds, if making space for it would remove a message
// that an export protects. A stream may exceed its limit by one message.
func (m *Machine) full(subj string, size uint64, b *staged) (limit, error) {
	if m.holds.empty() || m.firstRules() {
		return "", nil
	}
	st := m.store.State()
	if st.Msgs == 0 || !m.holds.wanted(st.Last+b.next(), subj) {
		return "", nil
	}
	var msgs, bytes uint64
	var own stagedSubject
	if b != nil {
		msgs, bytes, own = b.msgs, b.bytes, b.subjects[subj]
	}
	freed, replaces, err := m.replaced(subj, own)
	if err != nil {
		return "", err
	}
	exceeds := limit("")
	switch {
	case m.cfg.MaxMsgs > 0 && st.Msgs+msgs >= uint64(m.cfg.MaxMsgs) && !replaces:
		exceeds = maxMsgs
	case m.cfg.MaxBytes > 0 && st.Bytes-freed+bytes+size > uint64(m.cfg.MaxBytes) && size > freed:
		exceeds = maxBytes
	}
	if exceeds != "" && !m.holds.guarded(st.First) {
		return "", nil
	}
	return exceeds, nil
}

// replaced reports whether the per-subject limit makes a new message replace the oldest message of
// its subject, and returns that oldest message's size. own describes the earlier messages of the
// same batch on that subject.
func (m *Machine) replaced(subject string, own stagedSubject) (size uint64, full bool, err error) {
	if m.cfg.MaxMsgsPer <= 0 {
		return 0, false, nil
	}
	ss, ok := m.store.Subject(subject)
	if ss.Msgs+own.msgs < uint64(m.cfg.MaxMsgsPer) {
		return 0, false, nil
	}
	if !ok {
		return 0, true, nil
	}
	first, err := m.store.Load(ss.First)
	if _, damaged := storage.Damaged(err); err != nil && !damaged {
		return 0, true, fmt.Errorf("loading the first message of %q: %w", subject, err)
	}
	if err != nil {
		return 0, true, nil
	}
	return first.Size(), true, nil
}

// put stores a message that prepare accepted, and applies rollups and limits.
func (m *Machine) put(p *prepared, r *Result) error {
	prev := m.lastSeq(p.msg.Subject)
	if err := m.rollUp(p); err != nil {
		return err
	}
	if err := m.append(&p.msg, m.ages.at(p.cmd.Time), p.ttl); err != nil {
		return err
	}
	r.Seq = p.msg.Seq
	if p.h.msgID != "" && m.cfg.Duplicates > 0 { // a stream with sources may have no duplicate window
		r.ReusedID = m.rememberID(p) || r.ReusedID
	}
	if m.lastID != p.h.msgID {
		m.lastID, m.dirtyLastID = p.h.msgID, true
	}
	return m.settle(p, prev, r)
}

// lastSeq returns the sequence of the last message on a subject. It returns 0 if there is none, or
// if the stream does not republish and so does not need it.
func (m *Machine) lastSeq(subject string) uint64 {
	if m.cfg.RePublish == nil {
		return 0
	}
	ss, _ := m.store.Subject(subject)
	return ss.Last
}

// rollUp removes the messages that a rollup replaces, and a schedule that the message ends. It runs
// before the new message is stored, because removing all messages is much cheaper than removing all
// but one.
func (m *Machine) rollUp(p *prepared) (err error) {
	if p.h.scheduleNext == nextPurge && p.h.scheduler != "" && !m.firstRules() {
		if err := m.keepLast(p.h.scheduler, 0); err != nil {
			return fmt.Errorf("removing the schedule on %q: %w", p.h.scheduler, err)
		}
	}
	if len(p.msg.Header) > 0 && !p.pattern && m.rules >= RulesFourth && m.cfg.Mirror == nil && storage.HasWildcard(p.msg.Subject) {
		unmarkRollup(&p.msg)
	}
	switch {
	case p.pattern:
		err = m.rollUpOthers(p.msg.Subject, p.msg.Subject)
	case p.h.rollup == "sub":
		err = m.keepLast(p.msg.Subject, 0)
	case p.h.rollup == "all":
		err = m.rollUpOthers("", p.msg.Subject)
	}
	if err != nil {
		return fmt.Errorf("rolling up %s of %q: %w", p.h.rollup, p.msg.Subject, err)
	}
	return nil
}

// settle enforces the limits after a message is stored. If no consumer or export needs the message,
// settle removes only that message. prev is the sequence of the subject's previous message.
func (m *Machine) settle(p *prepared, prev uint64, r *Result) error {
	subject := p.msg.Subject
	wanted := m.firstRules() || m.holds.wanted(p.msg.Seq, subject)
	if wanted && m.cfg.RePublish != nil {
		r.Stored = append(r.Stored, StoredMsg{p.msg, prev})
	}
	if !wanted {
		return m.remove(p.msg.Seq)
	}
	return m.enforce(&p.msg, r)
}

// append stores msg and sets its sequence. stored is the store time on the age clock. Until a
// record has logged the age clock, the message's timestamp is used instead.
func (m *Machine) append(msg *storage.Message, stored int64, ttl time.Duration) error {
	seq, err := m.store.Append(*msg)
	if err != nil {
		return fmt.Errorf("storing a message on %q: %w", msg.Subject, err)
	}
	msg.Seq = seq
	m.appended(msg, stored, ttl)
	return nil
}

// appended notes a message that the store has taken.
func (m *Machine) appended(msg *storage.Message, stored int64, ttl time.Duration) {
	m.holds.take(msg.Subject)
	m.lastTime = msg.Time
	if m.ages.now == 0 {
		stored = msg.Time
	}
	m.ages.add(msg.Seq, msg.Time, stored, late(m.cfg.MaxAge))
	if ttl != 0 {
		m.addTTL(msg, stored, ttl)
		m.pruneTTLs()
	}
	if m.obs != nil {
		m.obs.Appended(msg.Seq, msg.Subject)
	}
}
