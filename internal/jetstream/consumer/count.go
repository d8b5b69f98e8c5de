package consumer

import "petiole/storage"

// countState says whether a live machine knows the number of its undelivered messages. It delivers
// only if so, because each delivery carries that number, and clients take 0 for the end.
type countState uint8

const (
	counted      countState = iota
	countTooHigh            // the number includes messages that the stream has removed
	countUnknown
)

// DeferCounts lets the owner take over counts, which may be too slow for the stream's lock. If takes
// returns true, the machine waits for [Machine.Counted]. Call DeferCounts before Start.
func (m *Machine) DeferCounts(takes func(f storage.Filter, from uint64) bool) { m.defers = takes }

// Uncounted returns the messages whose number the machine waits for. ok is false if it does not wait.
func (m *Machine) Uncounted() (f storage.Filter, from uint64, ok bool) {
	return m.filter, m.backlogFrom(), m.live && m.count != counted
}

// Counted tells the machine that the stream now has n of the messages that Uncounted named. The machine
// ignores that if its filter or position has changed since. Call Pump afterwards.
func (m *Machine) Counted(f storage.Filter, from, n uint64) {
	first := m.env.Messages.State().First
	if sameSet(f.Patterns, m.filter.Patterns) && max(from, first) == max(m.backlogFrom(), first) {
		m.setCount(n)
	}
}

// Recount counts the consumer's undelivered messages again after a removal. The stream also calls it
// during a long removal, because consumers are notified of that only at its end.
func (m *Machine) Recount() {
	if m.live {
		m.recount(countTooHigh)
	}
}

// recount counts the undelivered messages, or leaves that to the owner.
func (m *Machine) recount(why countState) {
	m.count = max(m.count, why)
	switch from := m.backlogFrom(); {
	case from > m.env.Messages.State().Last:
		m.setCount(0)
	case m.filter.All() || m.defers == nil || !m.defers(m.filter, from):
		m.setCount(m.env.Messages.NumPending(m.filter, from))
	}
}

func (m *Machine) setCount(backlog uint64) {
	n := int64(m.skip.len()) + int64(backlog)
	if m.count == countTooHigh {
		m.removed += max(m.npc-n, 0)
	}
	m.npc, m.npf, m.count = n, m.env.Messages.State().Last, counted
}
