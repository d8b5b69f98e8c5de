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
		if err := m.copyMsg(c, &c.Msgs[i], r); err != nil {
			return err
		}
		if r.Err != nil { // the stream is full: keep the messages before this one
			next.Through, next.Newest = c.Msgs[i].Seq-1, c.NewestOf(i, &c.From)
			break
		}
	}
	next.Skipped += r.LeftOut
	m.copies.advance(c.Key, next, c.Epochs)
	r.Copied = &next
	if m.cfg.Mirror == nil {
		return nil
	}
	if err := m.skipThrough(next.Through); err != nil || m.cfg.Import == nil {
		return err
	}
	return m.followRemovals(c, r)
}

// copyMsg stores one message of an origin, subject to the stream's settings. It counts a rejected
// message in r.LeftOut, and sets r.Err if the stream is full.
func (m *Machine) copyMsg(c *command.Copy, in *command.CopyMsg, r *Result) error {
	mirror := m.cfg.Mirror != nil
	if mirror && in.Seq <= m.store.State().Last { // skip the message: a purge or a repair has already moved the mirror past its sequence
		return nil
	}
	var p prepared
	if !m.copies.prepare(&p, c, in) {
		r.LeftOut++
		return nil
	}
	if p.h.msgID != "" {
		if _, known := m.original(&p); known && !mirror {
			return nil
		}
	}
	if m.cfg.AllowMsgCounter {
		if counted, err := m.addSourced(&p.msg); !counted {
			r.LeftOut++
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
		r.LeftOut++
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
	if err := m.put(&p, r); err != nil || m.cfg.Import == nil { // the message's age counts from p.cmd.Time, when it arrived in this stream
		return err
	}
	return m.raiseFloor(p.msg.Subject, min(in.Floor, in.Seq))
}

// FitsCopy reports whether the stream would store or skip a copied message now, rather than return
// ErrFull.
func (m *Machine) FitsCopy(in *command.CopyMsg) bool {
	p := prepared{msg: storage.Message{Subject: m.mapped(in.Subject, in.Time, 1), Header: in.Header, Data: in.Data}}
	m.copies.readHeaders(&p)
	exceeded, err := m.admit(p.msg.Subject, p.msg.Size(), p.h.rollup != "", nil)
	return err != nil || exceeded == "" || exceeded == maxMsgsPer // leave any error for Apply to handle
}
