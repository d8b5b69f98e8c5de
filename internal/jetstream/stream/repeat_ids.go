package stream

import (
	"bytes"
	"slices"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/protocol/wire"
	"petiole/storage"
)

// This file decides whether a message with a known ID is a repeat. For two minutes the ID alone decides, as in
// NATS. A capture stream remembers IDs for much longer, and so asks for more after that time:
//
//	the payload differs    a publisher counts from the start again; store the message, and forget the old IDs
//	the original is lost   the publisher fills the gap; store the message
//	otherwise              it is a repeat

// comparesRepeats reports whether a late repeat needs more than its ID. A counter writes its payloads itself.
func (v *view) comparesRepeats() bool {
	return v.rules >= RulesSixth && v.cfg.IsCapture() && !v.cfg.AllowMsgCounter
}

// Known returns the sequence of the stored message that a publish repeats at the given steady clock time.
func (m *Machine) Known(header, data []byte, steady int64) (seq uint64, known bool) {
	id, ok := wire.HeaderValue(header, HeaderMsgID)
	if !ok || len(id) == 0 || m.cfg.Duplicates <= 0 {
		return 0, false
	}
	return m.repeated(string(id), data, steady)
}

func (m *Machine) repeated(id string, data []byte, steady int64) (seq uint64, known bool) {
	i, ok := m.ids.index(dedupID(id))
	if !ok || m.ids.expired(i, steady, m.idWindow()) {
		return 0, false
	}
	e := &m.ids.queue[i]
	late := e.time <= steady-int64(api.DefaultDuplicates)
	if late && m.comparesRepeats() && (m.otherPayload(e, data) || m.mayBeLost(e)) {
		return 0, false
	}
	return e.stored(), true
}

// Reuses reports whether the stream knows the ID in header from a message with another payload.
func (m *Machine) Reuses(header, data []byte) bool {
	i, ok := m.ids.index(dedupID(parseHeaders(header).msgID))
	return ok && !m.cfg.AllowMsgCounter && m.otherPayload(&m.ids.queue[i], data)
}

// otherPayload reports whether the message of e is known to differ from data.
func (m *Machine) otherPayload(e *ddEntry, data []byte) bool {
	if e.sum != 0 {
		return e.sum != payloadSum(data)
	}
	first, err := m.store.Load(e.seq) // an ID from a snapshot has no checksum
	return err == nil && !bytes.Equal(first.Data, data)
}

// mayBeLost reports whether the message of e is gone, and nothing proves that the hub has had it.
func (m *Machine) mayBeLost(e *ddEntry) bool {
	seq := e.stored()
	if m.store.Has(seq) {
		return false
	}
	unsent := slices.ContainsFunc(m.holds.list, func(h hold) bool { return h.Through < seq })
	return unsent || seq <= m.ids.lostThrough || e.sum == 0
}

// noteLosses records whether the hold c moves an export's position over missing messages. Call it before c is applied.
func (m *Machine) noteLosses(c *command.Hold) {
	h, through := m.holds.find(c.To), min(c.Through, m.store.State().Last)
	if h == nil || through <= max(h.Through, m.ids.lostThrough) || !m.comparesRepeats() {
		return
	}
	passed := []storage.Span{{First: h.Through + 1, Last: through}}
	if m.store.NumIn(storage.Filter{}, passed) < through-h.Through {
		m.ids.lostThrough, m.ids.ticked = through, true
	}
}

// rememberID enters a stored message into the duplicate window. It reports whether the ID had belonged to another message.
func (m *Machine) rememberID(p *prepared) (reused bool) {
	d, id, sum := &m.ids, dedupID(p.h.msgID), payloadSum(p.msg.Data)
	i, known := d.index(id)
	switch {
	case !known || !m.comparesRepeats():
	case m.otherPayload(&d.queue[i], p.msg.Data):
		d.prune(idWindow{length: api.DefaultDuplicates})
		reused = true
	default:
		d.queue[i].again, d.queue[i].sum = p.msg.Seq, sum
		d.changed = append(d.changed, id)
	}
	d.add(id, p.msg.Seq, d.at, sum)
	return reused
}
