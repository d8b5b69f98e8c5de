package stream

import (
	"fmt"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// This file stores the messages that [Copies] takes.

// copyFrom applies a Copy command. It stores the messages and advances the position in the origin
// stream, in one step.
func (m *Machine) copyFrom(c *command.Copy, r *Result) error {
	pos := m.copies.Position(c.Key)
	r.Err = m.copies.check(c, &pos)
	if r.Err != nil {
		return nil
	}
	if m.cfg.Mirror != nil && c.From != pos { // the log has lost records before this one, and their sequences become a gap
		r.Skipped = storage.Span{First: m.store.State().Last + 1, Last: c.From.Through}
		if r.Skipped.First <= r.Skipped.Last {
			if err := m.store.Skip(r.Skipped.Last); err != nil {
				return err
			}
		}
	}
	next := c.To
	next.Step, next.Skipped = c.From.Step+1, c.From.Skipped
	for i := range c.Msgs {
		if err := m.copyMsg(c, &c.Msgs[i], &next, r); err != nil {
			return err
		}
		if r.Err != nil { // the message must wait: keep the messages before this one
			next.Through, next.Newest = c.Msgs[i].Seq-1, c.NewestOf(i, &c.From)
			break
		}
	}
	next.Skipped += r.LeftOut
	m.copies.advance(c.Key, next, c.Epochs)
	if c.Misses != (command.Misses{}) {
		m.copies.misses.set(c.Key, c.Misses)
	}
	r.Copied = &next
	if m.cfg.Mirror == nil {
		return nil
	}
	if err := m.skipThrough(next.Through); err != nil || !m.followsRemovals() {
		return err
	}
	return m.followRemovals(c, r)
}

// copyMsg stores one message of an origin, subject to the stream's settings. It counts a rejected
// message in r.LeftOut and a needless one in next, and sets r.Err if the message must wait.
func (m *Machine) copyMsg(c *command.Copy, in *command.CopyMsg, next *command.CopyPosition, r *Result) error {
	mirror := m.cfg.Mirror != nil
	if mirror && in.Seq <= m.store.State().Last { // skip the message: a purge or a repair has already moved the mirror past its sequence
		m.countNeedless(next)
		return nil
	}
	var p prepared
	if !m.copies.prepare(&p, c, in) {
		m.reject(c, r, fmt.Errorf("%w for its size or subject", ErrRejected))
		return nil
	}
	if p.h.msgID != "" {
		if _, known := m.original(&p); known && !mirror {
			m.countNeedless(next)
			return nil
		}
	}
	if m.cfg.AllowMsgCounter {
		if counted, err := m.addSourced(&p.msg); !counted {
			m.reject(c, r, fmt.Errorf("%w that is no counter's", ErrRejected))
			return err
		}
	}
	if !m.holds.empty() {
		if err := m.evictSpare(&p, nil); err != nil {
			return err
		}
	}
	switch exceeded, err := m.admit(p.msg.Subject, p.msg.Size(), p.h.rollup != "", nil); {
	case err != nil:
		return err
	case exceeded == maxMsgsPer:
		m.reject(c, r, fmt.Errorf("%w: %s", ErrFull, exceeded))
		return nil
	case exceeded != "":
		r.Err = fmt.Errorf("%w: %s", ErrFull, exceeded)
		return nil
	}
	if mirror {
		if err := m.skipThrough(in.Seq - 1); err != nil {
			return err
		}
	}
	if err := m.put(&p, r); err != nil || !m.followsRemovals() { // the message's age counts from p.cmd.Time, when it arrived in this stream
		return err
	}
	return m.raiseFloor(p.msg.Subject, min(in.Floor, in.Seq))
}

// reject leaves a message out. If its origin would then remove it, reject ends the record instead.
func (m *Machine) reject(c *command.Copy, r *Result, why error) {
	if c.Consumes && m.rules >= RulesFourth {
		r.Err = why
	} else {
		r.LeftOut++
	}
}

// countNeedless counts a duplicate, or a message whose sequence a mirror has passed.
func (m *Machine) countNeedless(next *command.CopyPosition) {
	if m.rules >= RulesFourth {
		next.Skipped++
	}
}

// FitsCopy reports whether the stream would store or skip a copied message now, rather than return
// ErrFull. consumes is [command.Copy.Consumes].
func (m *Machine) FitsCopy(in *command.CopyMsg, consumes bool) bool {
	p := prepared{msg: storage.Message{Subject: m.mapped(in.Subject, in.Time, 1), Header: in.Header, Data: in.Data}}
	m.copies.readHeaders(&p)
	exceeded, err := m.admit(p.msg.Subject, p.msg.Size(), p.h.rollup != "", nil)
	return err != nil || exceeded == "" || exceeded == maxMsgsPer && !consumes // leave any error for Apply to handle
}
