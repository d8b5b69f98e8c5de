package stream

import "petiole/internal/jetstream/command"

// Trial is the predicted result of a publish.
type Trial struct {
	Result          // Refused, or Duplicate with Seq
	Subject  string // subject under which the message would be stored
	Unwanted bool   // no consumer needs the message, so it would be removed immediately
}

// Try runs Apply's checks on a message without changing any state.
func (m *Machine) Try(c command.Publish) (t Trial, err error) {
	p := prepared{trial: true}
	if err = m.prepare(&p, &c, nil, &t.Result); err == nil && t.Refused == nil && !t.Duplicate {
		t.Subject = p.msg.Subject
		t.Unwanted = !m.wanted(m.store.State().Last+1, t.Subject)
	}
	return t, err
}

// original looks up the stored message with the same ID as p. The lookup advances the duplicate
// window, except in a trial: only a record may change state.
func (m *Machine) original(p *prepared) (seq uint64, known bool) {
	if p.trial {
		return m.Known(p.cmd.Header, p.cmd.Steady)
	}
	m.ids.tick(p.cmd.Steady, p.cmd.Time)
	m.ids.prune(m.ids.at - int64(m.cfg.Duplicates))
	return m.ids.lookup(dedupID(p.h.msgID))
}
