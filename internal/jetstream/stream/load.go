package stream

import (
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// load applies a Load command.
func (m *Machine) load(c *command.Load, r *Result) error {
	last := m.store.State().Last
	for i := range c.Msgs {
		if c.Msgs[i].Seq <= last {
			r.Err = command.ErrOutOfOrder
			return nil
		}
		last = c.Msgs[i].Seq
	}
	if max(last, c.Through) > MaxFirstSeq {
		r.Err = command.ErrOutOfOrder
		return nil
	}
	for i := range c.Msgs {
		if err := m.loadMsg(c, &c.Msgs[i], r); err != nil {
			return err
		}
	}
	for _, o := range c.Origins {
		m.copies.set(o.Key, command.CopyPosition{Through: o.Through, Step: 1})
	}
	for _, x := range c.Exports {
		m.loadPosition(posKey(x.Edge, x.UID), x.Position)
	}
	if err := m.skipThrough(c.Through); err != nil || c.State == nil {
		return err
	}
	return m.loadState(c)
}

// loadMsg stores a message of a backup. Unlike a copied message, it keeps the age that its
// timestamp shows: for max_age, for its TTL and in the duplicate window. The backup's state may correct
// that age later. It rolls nothing up, and it stays even if no consumer needs it, because
// the consumers are loaded later.
func (m *Machine) loadMsg(c *command.Load, in *storage.Message, r *Result) error {
	p := prepared{msg: *in}
	p.msg.Time = max(in.Time, m.lastTime, 1)
	stored := min(p.msg.Time, c.Time)
	m.copies.readHeaders(&p)
	if err := m.skipThrough(in.Seq - 1); err != nil {
		return err
	}
	if err := m.append(&p.msg, m.ages.at(stored), p.ttl); err != nil {
		return err
	}
	r.Seq = p.msg.Seq
	m.schedules.adopt(&p.msg)
	m.schedules.skipPastFirings(&p.msg, c.Time)
	m.loadID(c, p.h.msgID, p.msg.Seq, stored)
	if m.lastID != p.h.msgID {
		m.lastID, m.dirtyLastID = p.h.msgID, true
	}
	return m.enforce(&p.msg, r)
}
