package consumer

import (
	"time"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// This file serves a deliverer, which reads messages first, and moves its consumer when they have arrived. That consumer
// has no filter and takes no acknowledgements. So it never redelivers, and its sequence counts the finished messages.

// Peek calls fn with the messages that await their delivery, until it returns false.
func (m *Machine) Peek(fn func(storage.Message) bool) error {
	for seq := range m.skip.all() {
		if msg, err := m.env.Messages.Load(seq); err != nil || !fn(msg) {
			return err
		}
	}
	return m.env.Messages.Range(m.backlogFrom(), fn)
}

// Pass records the delivery of the first messages from Peek. The stream may have removed them since.
func (m *Machine) Pass(now time.Time, msgs []storage.Message) {
	t := now.UnixNano()
	m.run = command.ConsumerDelivered{Name: m.name, Time: t, DSeq: m.dseq, Ranges: m.run.Ranges[:0]}
	for i := range msgs {
		m.addToRun(msgs[i].Seq, 1)
		m.setDelivered(msgs[i].Seq, m.dseq, 1, t, 0)
	}
	m.dirty = true
	m.flush(t)
	m.recount(countUnknown)
}

// Unpassed counts the messages that Peek would find.
func (m *Machine) Unpassed() uint64 {
	return uint64(m.skip.len()) + m.env.Messages.NumPending(storage.Filter{}, m.backlogFrom())
}
