package stream

import (
	"bytes"
	"hash/crc32"
	"slices"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// This file decides whether a message with a known ID is a repeat. For two minutes the ID alone decides, as in
// NATS. A capture stream or a stream of orders remembers IDs for much longer, and so asks for more after that time:
//
//	the payload differs    a publisher counts from the start again; store the message, and forget the old IDs
//	the original is lost   the publisher fills the gap; store the message
//	otherwise              it is a repeat
//
// An order's subject counts as a part of its payload, and the ID of a cancelled order is free at once.

// comparesRepeats reports whether a late repeat needs more than its ID. A counter writes its payloads itself.
func (v *view) comparesRepeats() bool {
	return v.rules >= RulesSixth && (v.cfg.IsCapture() || v.cfg.IsOrders()) && !v.cfg.AllowMsgCounter
}

// comparesOrders is comparesRepeats for a stream of orders.
func (v *view) comparesOrders() bool { return v.comparesRepeats() && v.cfg.IsOrders() }

// content is what a late repeat shares with its original.
type content struct {
	subject string
	data    []byte
}

// sum returns a checksum that is never 0. A stream remembers it with each ID, because it may remove the message long
// before the ID.
func (m *Machine) sum(c content) uint32 {
	sum := crc32.ChecksumIEEE(c.data)
	if m.comparesOrders() {
		sum = crc32.Update(sum, crc32.IEEETable, []byte(" "+c.subject))
	}
	return max(sum, 1)
}

// Known returns the sequence of the stored message that a publish repeats at the given steady clock time.
func (m *Machine) Known(subj string, header, data []byte, steady int64) (seq uint64, known bool) {
	id, ok := wire.HeaderValue(header, HeaderMsgID)
	if !ok || len(id) == 0 || m.cfg.Duplicates <= 0 {
		return 0, false
	}
	return m.repeated(string(id), content{subj, data}, steady)
}

func (m *Machine) repeated(id string, c content, steady int64) (seq uint64, known bool) {
	i, ok := m.ids.index(dedupID(id))
	if !ok || m.ids.queue[i].free || m.ids.expired(i, steady, m.idWindow()) {
		return 0, false
	}
	e := &m.ids.queue[i]
	late := e.time <= steady-int64(api.DefaultDuplicates)
	if late && m.comparesRepeats() && (m.otherPayload(e, c) || m.mayBeLost(e)) {
		return 0, false
	}
	return e.stored(), true
}

// ErrReusedID refuses a message whose ID the stream knows from another payload.
var ErrReusedID = &api.Error{Code: 409, Description: "another payload is stored under its ID; unless this is a retry of that one, send it with a new ID"}

// refuseReusedID turns a duplicate with another payload into a refusal, so that a capture stream acknowledges nothing
// that it lacks. Both leave the stream as it is. Other streams keep the meaning of NATS.
func (m *Machine) refuseReusedID(r *Result) {
	if r.Differs && m.cfg.IsCapture() {
		*r = Result{Kind: r.Kind, Refused: ErrReusedID}
	}
}

// Reuses reports whether the stream knows the ID in header from a message with another payload.
func (m *Machine) Reuses(subj string, header, data []byte) bool {
	return m.differs(parseHeaders(header).msgID, content{subj, data})
}

func (m *Machine) differs(id string, c content) bool {
	i, ok := m.ids.index(dedupID(id))
	return ok && !m.cfg.AllowMsgCounter && m.otherPayload(&m.ids.queue[i], c)
}

// otherPayload reports whether the message of e is known to differ from c.
func (m *Machine) otherPayload(e *ddEntry, c content) bool {
	if e.sum != 0 {
		return e.sum != m.sum(c)
	}
	first, err := m.store.Load(e.seq) // an ID from a snapshot has no checksum
	return err == nil && (!bytes.Equal(first.Data, c.data) || m.comparesOrders() && first.Subject != c.subject)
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
	c := content{p.msg.Subject, p.msg.Data}
	d, id, sum := &m.ids, dedupID(p.h.msgID), m.sum(c)
	i, known := d.index(id)
	switch {
	case !known || !m.comparesRepeats():
	case !d.queue[i].free && m.otherPayload(&d.queue[i], c):
		d.prune(idWindow{length: api.DefaultDuplicates})
		reused = true
	default:
		d.queue[i].again, d.queue[i].sum, d.queue[i].free = p.msg.Seq, sum, false
		d.changed = append(d.changed, id)
	}
	d.add(id, p.msg.Seq, d.at, sum)
	return reused
}

// forgetID frees the ID of an order that is about to be removed.
func (m *Machine) forgetID(seq uint64) {
	if !m.comparesOrders() {
		return
	}
	msg, err := m.store.Load(seq)
	if err != nil {
		return
	}
	id := dedupID(parseHeaders(msg.Header).msgID)
	if i, known := m.ids.index(id); known && m.ids.queue[i].stored() == seq {
		m.ids.queue[i].free = true
		m.ids.changed = append(m.ids.changed, m.ids.queue[i].id)
	}
}
