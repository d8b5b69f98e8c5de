package consumer

// This file counts the messages that a stream removes before a program has read them.

// IsReader reports whether a program keeps its position in this consumer, and has begun to read.
// Copies and deliverers report their losses themselves.
func (m *Machine) IsReader() bool {
	hasRead := m.dseq > 1
	return hasRead && m.cfg.Durable != "" && !m.feedsCopy() && !m.cfg.ForDeliverer()
}

// TakeMissed returns how many messages a reader has missed since the last call.
func (m *Machine) TakeMissed() uint64 {
	if m.feedsCopy() { // its heartbeats take the count
		return 0
	}
	n := max(m.removed, 0)
	m.removed = 0
	if !m.IsReader() {
		return 0
	}
	return uint64(n)
}

// countOverdue counts a removed message that was pending, if its ack wait had passed. Until then the program is
// working on it, and may itself have removed it.
func (m *Machine) countOverdue(seq uint64) {
	if m.live && !m.feedsCopy() && m.rdq.has(seq) {
		m.removed++
	}
}
