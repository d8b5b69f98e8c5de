package stream

import "petiole/internal/jetstream/command"

// Trial is the predicted result of a publish.
type Trial struct {
	Result          // only Refused is set, or Duplicate and Seq
	Subject  string // subject under which the message would be stored
	Unwanted bool   // no consumer needs the message, so it would be removed immediately
}

// Try runs Apply's checks on a message without changing any state.
func (m *Machine) Try(c command.Publish) (t Trial, err error) {
	p := prepared{trial: true}
	if err = m.prepare(&p, &c, nil, &t.Result); err == nil && t.Refused == nil && !t.Duplicate {
		t.Subject = p.msg.Subject
		t.Unwanted = !m.holds.wanted(m.store.State().Last+1, t.Subject)
	}
	return t, err
}

// original returns the sequence of the stored message that has the same message ID as p. The lookup
// also advances the duplicate window to p's time. It does not if p is only being checked (see
// [Machine.Try]), because only a log record may change state.
func (m *Machine) original(p *prepared) (seq uint64, known bool) {
	c := content{p.cmd.Subject, p.cmd.Data}
	if p.trial {
		return m.repeated(p.h.msgID, c, p.cmd.Steady)
	}
	m.ids.tick(p.cmd.Steady, p.cmd.Time)
	m.ids.prune(m.idWindow())
	return m.repeated(p.h.msgID, c, m.ids.at)
}
