package stream

import (
	"errors"
	"fmt"
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/storage"
)

// ErrFull reports that the stream is full and refuses new messages. The returned position shows how
// much of the batch was stored.
var ErrFull = errors.New("stream is full")

func (m *Machine) ingest(c *command.Ingest, r *Result) error {
	key := posKey(c.Edge, c.UID)
	pos := m.positions[key]
	r.Position = pos
	switch {
	case pos != nil && c.Incarnation < pos.Incarnation:
		r.Err = command.ErrStaleIncarnation
		return nil
	case pos != nil && c.Incarnation == pos.Incarnation:
		switch {
		case c.Through <= pos.Through:
			r.Duplicate = true
			if !m.firstRules() {
				m.touchPosition(key)
			}
			return nil
		case c.First != pos.Through+1:
			r.Err = command.ErrOutOfOrder
			return nil
		case c.PrevChain != pos.Chain:
			r.Err = command.ErrDiverged
			return nil
		}
	case c.First != c.Base || c.PrevChain != exportdata.Seed(c.UID, c.Incarnation, c.Base), c.Arrival.Overtaken(pos):
		r.Err = command.ErrOutOfOrder
		return nil
	}
	for i := range c.Msgs {
		s := c.Msgs[i].Subject
		if i > 0 && s == c.Msgs[i-1].Subject {
			continue
		}
		if len(s) > storage.MaxSubject || !subject.ValidPublished(s) {
			r.Err = fmt.Errorf("%w: a message's subject is not valid", command.ErrMalformed)
			return nil
		}
	}
	if !covers(c) {
		r.Err = command.ErrOutOfOrder
		return nil
	}
	if m.cfg.Sealed {
		r.Err = ErrFull
		return nil
	}
	if m.firstRules() && m.overfull(c) {
		r.Err = ErrFull
		return nil
	}
	next := &command.Position{Incarnation: c.Incarnation, Through: c.Through, Chain: c.Chain}
	if pos != nil {
		next.Gaps, next.Msgs, next.Updated = pos.Gaps, pos.Msgs, pos.Updated
		if pos.Incarnation == c.Incarnation {
			next.History = append(next.History, pos.History[max(0, len(pos.History)-command.HistorySize+1):]...)
		}
	}
	annotates, stamps := c.Annotation != command.Annotation{}, m.stamps(&c.Annotation)
	annotator := command.Annotator{Annotation: &c.Annotation}
	repeats := m.newRepeatFilter(c, key, pos)
	stored := func(sent *command.IngestMsg) {
		if sent.Header != nil && c.Arrival.Time != 0 { // records without an arrival replay without marks
			m.marks.note(key, c.UID, sent)
		}
		next.Msgs++
		next.Updated = m.lastTime
	}
	plain, err := m.ingestPlain(c, &annotator, r)
	if err != nil {
		return err
	}
	for i := range plain {
		stored(&c.Msgs[i])
	}
	for i := plain; i < len(c.Msgs); i++ {
		sent, share := &c.Msgs[i], len(c.Msgs)-i
		if m.cfg.Storage == api.MemoryStorage { // it may keep one message long after the others
			share = 1
		}
		var p prepared // a literal would be built elsewhere, and then copied
		p.msg.Time = max(c.Arrival.Timestamp(sent.Time), m.lastTime)
		p.msg.Subject, p.msg.Header, p.msg.Data = sent.Subject, sent.Header, sent.Data
		if stamped := stamps && annotator.Stamp(&p.msg, sent, share); annotates && !stamped {
			in := annotator.Apply(sent, share)
			p.msg.Subject, p.msg.Header = in.Subject, in.Header
			repeats.next(annotator.Alike())
		}
		kept, err := m.ingestMsg(c, &p, sent, repeats, r)
		if err != nil {
			return err
		}
		if r.Err != nil { // the stream is full: keep the messages before this one
			next.Through = c.Msgs[i].Seq - 1
			break
		}
		if !kept {
			r.LeftOut++
			next.Gaps++
			continue
		}
		stored(sent)
	}
	repeats.finish()
	if next.Through < c.First {
		return nil
	}
	if next.Through < c.Through {
		next.Chain = c.ChainAt(next.Through)
	}
	next.History = append(next.History, command.ChainPoint{Through: next.Through, Chain: next.Chain})
	for _, g := range c.Gaps {
		if g.Last <= next.Through && g.Reason != command.GapOther {
			next.Gaps += g.Last - g.First + 1
		}
	}
	switch {
	case pos == nil:
		m.prunePositions(c.Edge)
	case pos.Incarnation != c.Incarnation:
		past := m.past[key]
		past = past[max(0, len(past)-command.PastSize+1):]
		m.past[key] = append(slices.Clone(past), command.IncarnationEnd{Incarnation: pos.Incarnation, Through: pos.Through})
		m.dirtyPast[key] = struct{}{}
	}
	m.setPosition(key, next)
	m.dirtyPos[key] = struct{}{}
	r.Position = next
	return nil
}

// stamps reports whether the messages' origins may be stamps, because no setting reads or changes their headers.
func (m *Machine) stamps(k *command.Annotation) bool {
	readsHeaders := m.rewrites() || m.guardsChunks() || m.rollsUp() || m.cfg.AllowMsgTTL || m.cfg.RePublish != nil
	return k.Edge != "" && k.Site == "" && !readsHeaders && m.cfg.Storage != api.MemoryStorage
}

// ingestMsg stores one message from an edge, subject to the stream's settings. It returns false if
// the settings reject the message, and also sets r.Err if the stream is full. sent is the message
// as the edge sent it, so that the subject prefix and headers that the hub adds never make a
// message too large. A site's repeat counts as stored.
func (m *Machine) ingestMsg(c *command.Ingest, p *prepared, sent *command.IngestMsg, repeats *repeatFilter, r *Result) (stored bool, err error) {
	unmapped, header := p.msg.Subject, p.msg.Header
	if !m.firstRules() {
		if m.cfg.MaxMsgSize >= 0 && c.Annotation.OwnSize(sent) > int(m.cfg.MaxMsgSize) {
			return false, nil
		}
		p.msg.Subject = m.cfg.RebaseSubject(m.mapped(unmapped, sent.Time, 1))
		if p.msg.Subject == "" || len(p.msg.Subject) > storage.MaxSubject {
			return false, nil
		}
		if skipped, err := repeats.skips(&p.msg); skipped || err != nil {
			return skipped, err
		}
		if m.cfg.Retention == api.InterestPolicy && m.rules >= RulesFourth && !m.holds.wanted(m.store.State().Last+1, p.msg.Subject) {
			return false, nil // no consumer wants it, so it must not count as stored
		}
		if m.rollsUp() && rollsUp(p.msg.Header) {
			p.h.rollup = "sub"
		}
		if m.cfg.AllowMsgSchedules {
			markCopied(&p.msg, c.Edge)
		} else if m.cfg.AllowMsgCounter {
			if counted, err := m.addShare(&p.msg, c.Edge, unmapped); !counted {
				return false, err
			}
		}
		if repeat, err := m.markChunk(&p.msg, sent.Seq); err != nil {
			return false, err
		} else if repeat { // it counts as stored, so it must use a sequence
			return true, m.skipThrough(m.store.State().Last + 1)
		}
		switch exceeded, err := m.admit(p.msg.Subject, p.msg.Size(), p.h.rollup != "", nil); {
		case err != nil || exceeded == maxMsgsPer:
			return false, err
		case exceeded != "":
			r.Err = ErrFull
			return false, nil
		}
	}
	if m.cfg.AllowMsgTTL {
		p.ttl = headerTTL(header)
	}
	prev := m.lastSeq(p.msg.Subject)
	if err := m.rollUp(p); err != nil {
		return false, err
	}
	if err := m.trimChunks(&p.msg); err != nil {
		return false, err
	}
	// The message's age counts from its arrival at the hub, not from the edge's timestamp.
	// m.ages.now holds that time, because the record before this one carried it.
	if err := m.append(&p.msg, m.ages.now, p.ttl); err != nil {
		return false, err
	}
	repeats.stored()
	if r.Seq == 0 {
		r.Seq = p.msg.Seq
	}
	return true, m.settle(p, prev, r)
}

// Need describes the space that a message from an edge requires.
type Need struct {
	Subject string // subject before the stream's transform
	Size    uint64
	RollsUp bool
}

// NeedOf describes the space that message i of an edge's batch requires.
func NeedOf(c *command.Ingest, i int) Need {
	in := c.Annotation.Apply(&c.Msgs[i])
	msg := storage.Message{Subject: in.Subject, Header: in.Header, Data: in.Data}
	need := Need{Subject: in.Subject, Size: msg.Size(), RollsUp: rollsUp(in.Header)}
	if isChunk(in.Subject) {
		need.Size += maxChunkMark
	}
	return need
}

// Fits reports whether the stream would store or skip the message now, rather than return ErrFull.
func (m *Machine) Fits(n Need) bool {
	if m.cfg.Sealed {
		return false
	}
	exceeded, err := m.admit(m.cfg.RebaseSubject(m.mapped(n.Subject, 0, 1)), n.Size, n.RollsUp && m.rollsUp(), nil)
	return err != nil || exceeded == "" || exceeded == maxMsgsPer // leave any error for Apply to handle
}

// overfull reports whether a batch from an edge exceeds the limits under version 1 of the replay
// rules, which checks the batch as a whole.
func (m *Machine) overfull(c *command.Ingest) bool {
	if m.cfg.Discard != api.DiscardNew {
		return false
	}
	st := m.store.State()
	var size uint64
	for i := range c.Msgs {
		size += (&storage.Message{Subject: c.Msgs[i].Subject, Header: c.Msgs[i].Header, Data: c.Msgs[i].Data}).Size()
	}
	return m.cfg.MaxMsgs > 0 && st.Msgs+uint64(len(c.Msgs)) > uint64(m.cfg.MaxMsgs) ||
		m.cfg.MaxBytes > 0 && st.Bytes+size > uint64(m.cfg.MaxBytes)
}

// covers reports whether the gaps and messages together cover every sequence from First through
// Through, once and in order.
func covers(c *command.Ingest) bool {
	next, g, i := c.First, 0, 0
	for next <= c.Through && next != 0 {
		switch {
		case i < len(c.Msgs) && c.Msgs[i].Seq == next:
			i++
			next++
		case g < len(c.Gaps) && c.Gaps[g].First == next && c.Gaps[g].Last >= next && c.Gaps[g].Last <= c.Through:
			next = c.Gaps[g].Last + 1
			g++
		default:
			return false
		}
	}
	return i == len(c.Msgs) && g == len(c.Gaps) && c.First <= c.Through
}
