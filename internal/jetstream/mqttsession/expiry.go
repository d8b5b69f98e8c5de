package mqttsession

import (
	"container/heap"
	"slices"

	"petiole/storage"
)

// Expired messages give way before a limit drops a valid one. The time is that of the message which exceeds the limit.
// Deadlines are whole seconds, so the backlogs are searched about once a second at most.

// deadline is the second on the age clock from which a message has expired.
type deadline struct{ at, seq uint64 }

// deadlines is a heap with the earliest one first. Some of its messages may be gone.
type deadlines []deadline

func (h deadlines) Len() int      { return len(h) }
func (h deadlines) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *deadlines) Push(x any)   { *h = append(*h, x.(deadline)) }

func (h deadlines) Less(i, j int) bool {
	return h[i].at < h[j].at || h[i].at == h[j].at && h[i].seq < h[j].seq
}

func (h *deadlines) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

// noteDeadline is called for each stored message.
func (m *Machine) noteDeadline(msg *storage.Message, e *Envelope) {
	seconds, expires := lifetime(msg.Header)
	if !expires {
		return
	}
	if len(m.deadlines) > 2*len(m.refs) {
		m.deadlines = slices.DeleteFunc(m.deadlines, func(d deadline) bool { return m.isGone(offer{seq: d.seq}) })
		heap.Init(&m.deadlines)
	}
	heap.Push(&m.deadlines, deadline{(e.Millis+999)/1000 + seconds, msg.Seq})
}

// removeExpired removes the messages that have expired at the given time, up to the limit for one record. Their
// flights keep their packet identifiers.
func (m *Machine) removeExpired(millis uint64) error {
	var removed []uint64
	for len(removed) < m.env.Batch && len(m.deadlines) > 0 && m.deadlines[0].at <= millis/1000 {
		seq := heap.Pop(&m.deadlines).(deadline).seq
		if m.isGone(offer{seq: seq}) {
			continue
		}
		if err := m.env.Remove(seq); err != nil {
			return err
		}
		m.forget(seq)
		removed = append(removed, seq)
	}
	if len(removed) == 0 {
		return nil
	}
	m.first = m.env.Store.State().First
	oldest := slices.Min(removed)
	for _, b := range m.backlogs {
		if len(b.returned) > 0 || b.find(oldest) < len(b.entries) {
			m.prune(b)
		}
	}
	return nil
}
