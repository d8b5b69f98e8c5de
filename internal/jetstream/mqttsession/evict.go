package mqttsession

import (
	"cmp"
	"container/heap"
	"math"
	"slices"
)

// This file drops messages at the limits. In a full queue the largest backlog gives way first, so a session
// that is gone does not cost others their messages.

// evictSlack is the fraction of its limit that a full queue frees at once. Each round visits all sessions,
// so many messages must share it.
const evictSlack = 256

// DroppedSeq replaces the sequence of a flight whose message was dropped. No message has it.
const DroppedSeq = math.MaxUint64

func (m *Machine) overfull() bool {
	most := m.env.MaxBytes()
	return most > 0 && m.env.Store.State().Bytes > most
}

const (
	entrySize     = 24      // the bytes of an entry in memory
	minEntryBytes = 8 << 20 // entries may take this much, however low [Limits.MaxStore] is
)

// overgrown reports whether a backlog must give way to save memory. Subscriptions with different access share no backlog,
// so one stored message may have an entry for each session. Once those entries take as many bytes as the queue may
// store, a backlog that has more than an equal part of them stops growing.
func (m *Machine) overgrown(b *backlog) bool {
	if len(b.access) == 0 || m.screenedEntries <= m.minEntries {
		return false
	}
	most := max(m.env.MaxBytes()/entrySize, uint64(m.minEntries))
	return uint64(m.screenedEntries) > most && uint64(len(b.entries)) > max(most/uint64(m.screened), 1)
}

// dropOldest drops the first message of a backlog, and returns its size. There must be one. That is no loss if
// all its sessions still get the message through other filters.
func (m *Machine) dropOldest(b *backlog, full bool) (size uint32) {
	d := Drop{Filter: b.filter, Full: full}
	if len(b.returned) > 0 {
		d.Seq = b.returned[0].seq
		m.removeReturned(b, 0)
	} else {
		d.Seq = b.entries[0].seq
		m.setFloor(b, d.Seq+1)
		m.pop(b)
	}
	misses := func(sub *subscription) bool { return sub.next <= d.Seq && !sub.session.awaits(d.Seq, sub) }
	if b.group != "" || m.refs[d.Seq].n == 0 || slices.ContainsFunc(b.members, misses) {
		m.dropped(d)
	}
	return m.refs[d.Seq].size
}

// awaits reports whether a message waits for one of the session's unshared subscriptions, other than except.
func (s *Session) awaits(seq uint64, except *subscription) bool {
	for _, sub := range s.subs {
		if b := sub.backlog; sub != except && b != nil && b.group == "" && sub.next <= seq && b.has(seq) {
			return true
		}
	}
	return false
}

// dropFlight drops the message of a session's oldest flight that has one, and returns its size. The flight
// keeps its packet identifier, because the client may know it.
func (m *Machine) dropFlight(s *Session) (size uint32) {
	f := &s.flights[slices.IndexFunc(s.flights, func(f flight) bool { return m.refs[f.seq].size > 0 })]
	seq := f.seq
	f.seq, f.loan = DroppedSeq, nil
	m.release(seq)
	m.touch(s)
	m.dropped(Drop{Seq: seq, Filter: f.via, Full: true}) // also for a retained message, because its pass has moved on
	return m.refs[seq].size
}

// holder is a backlog, or the flights of a session.
type holder struct {
	bytes   uint64
	others  uint64 // the size of the smaller backlogs of a session that waits for this one
	name    string // breaks ties in the same way on all replicas
	backlog *backlog
	session *Session
}

func (h *holder) weight() uint64 {
	if h.bytes == 0 {
		return 0
	}
	return h.bytes + h.others
}

// weighSessions returns holder.others for the backlogs. So a session's backlogs count together, and its largest
// gives way first. The backlogs must be trimmed.
func (m *Machine) weighSessions() map[*backlog]uint64 {
	others := map[*backlog]uint64{}
	var list []*backlog
	for _, s := range m.sessions {
		list = list[:0]
		for _, sub := range s.subs {
			if b := sub.backlog; b != nil && b.bytes > 0 && (b.group != "" || b.find(sub.next) == 0) {
				list = append(list, b)
			}
		}
		slices.SortFunc(list, func(a, b *backlog) int { return cmp.Or(cmp.Compare(a.bytes, b.bytes), cmp.Compare(a.key, b.key)) })
		sum := uint64(0)
		for _, b := range slices.Compact(list) {
			if sum > others[b] {
				others[b] = sum
			}
			sum += b.bytes
		}
	}
	return others
}

// holders is a heap with the largest holder first.
type holders []holder

func (h holders) Len() int      { return len(h) }
func (h holders) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *holders) Push(x any)   { *h = append(*h, x.(holder)) }

func (h holders) Less(i, j int) bool {
	a, b := &h[i], &h[j]
	return cmp.Or(cmp.Compare(b.weight(), a.weight()), cmp.Compare(bit(a.session != nil), bit(b.session != nil)), cmp.Compare(a.name, b.name)) < 0
}

func (h *holders) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

// listHolders returns the holders that have messages.
func (m *Machine) listHolders() (list holders) {
	add := func(h holder) {
		if h.bytes > 0 {
			list = append(list, h)
		}
	}
	for _, b := range m.backlogs {
		m.trimGone(b)
	}
	others := m.weighSessions()
	for _, b := range m.backlogs {
		h := holder{bytes: b.bytes, others: others[b], name: b.key, backlog: b}
		for _, o := range b.returned {
			h.bytes += uint64(m.refs[o.seq].size)
		}
		add(h)
	}
	for _, s := range m.sessions {
		h := holder{name: s.ClientID, session: s}
		for i := range s.flights {
			h.bytes += uint64(m.refs[s.flights[i].seq].size)
		}
		add(h)
	}
	heap.Init(&list)
	return list
}

// evict drops the oldest messages of the largest holders, until the queue has at most the given bytes or n
// messages are dropped. A message stays stored while another holder has it. Unless n is 0, there must be no
// garbage.
func (m *Machine) evict(most uint64, n int) error {
	var list holders
	for ; n > 0 && m.env.Store.State().Bytes > most; n-- {
		if list == nil {
			list = m.listHolders()
		}
		if len(list) == 0 || list[0].bytes == 0 {
			break
		}
		if h := &list[0]; h.backlog != nil {
			h.bytes -= uint64(m.dropOldest(h.backlog, true))
		} else {
			h.bytes -= uint64(m.dropFlight(h.session))
		}
		heap.Fix(&list, 0)
		if _, err := m.removeGarbage(1); err != nil {
			return err
		}
	}
	return nil
}
