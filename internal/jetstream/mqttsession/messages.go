package mqttsession

import "slices"

// messages counts the references to the stream's messages.
type messages struct {
	refs      map[uint64]ref // has each stored message
	garbage   []uint64       // messages without references; some may be gone already
	deadlines deadlines      // of the messages that expire
	first     uint64         // the stream's first sequence
	gone      int            // messages that the stream has removed from its front since all backlogs were trimmed

	screenedEntries int // the sum of ref.screened
}

type ref struct {
	n    int32 // the backlogs and flights that refer to the message
	size uint32
	// screened counts those backlogs that have an access.
	screened int32
}

// forget removes the references to a message that is gone.
func (m *Machine) forget(seq uint64) {
	m.screenedEntries -= int(m.refs[seq].screened)
	delete(m.refs, seq)
}

// countEntry records that a backlog has got (1) or lost (-1) the entry of a message, which may be gone already.
func (m *Machine) countEntry(b *backlog, seq uint64, delta int) {
	if len(b.access) == 0 {
		return
	}
	if r, ok := m.refs[seq]; ok {
		r.screened += int32(delta)
		m.refs[seq] = r
		m.screenedEntries += delta
	}
}

// retain adds a reference to a stored message, and returns its size.
func (m *Machine) retain(seq uint64) (size uint32) {
	r := m.refs[seq]
	r.n++
	m.refs[seq] = r
	return r.size
}

// release drops a reference. The message may be gone already.
func (m *Machine) release(seq uint64) {
	r, ok := m.refs[seq]
	if !ok {
		return
	}
	r.n--
	m.refs[seq] = r
	if r.n == 0 {
		m.garbage = append(m.garbage, seq)
	}
}

// Awaited returns the number of messages for which a session waits.
func (m *Machine) Awaited() (n int) {
	for _, r := range m.refs {
		if r.n > 0 {
			n++
		}
	}
	return n
}

// Sweeping reports whether messages remain that no session needs, or that exceed the queue's limit. Each
// record removes some.
func (m *Machine) Sweeping() bool { return len(m.garbage) > 0 || m.overfull() }

// collect removes the messages without references, and then those beyond the queue's limit, up to the
// limit for one record.
func (m *Machine) collect() error {
	left, err := m.removeGarbage(m.env.Batch)
	if err != nil || !m.overfull() {
		return err
	}
	most := m.env.MaxBytes()
	return m.evict(most-most/evictSlack, left)
}

// removeGarbage removes the oldest messages without references, at most n. It returns what is left of n.
func (m *Machine) removeGarbage(n int) (left int, err error) {
	if len(m.garbage) > n && !slices.IsSorted(m.garbage) {
		slices.Sort(m.garbage) // a restored machine must choose the same messages
	}
	i := 0
	for left = n; i < len(m.garbage) && left > 0; i++ {
		seq := m.garbage[i]
		if _, stored := m.refs[seq]; !stored {
			continue
		}
		if err := m.env.Remove(seq); err != nil {
			return 0, err
		}
		m.forget(seq)
		left--
	}
	if i < len(m.garbage) {
		m.garbage = m.garbage[i:]
	} else {
		m.garbage = m.garbage[:0]
	}
	m.first = m.env.Store.State().First
	return left, nil
}

// minQueue is the size in bytes up to which a queue may grow on a full disk.
const minQueue = 1 << 20

// free drops messages until n bytes are free, within the limit for one record.
func (m *Machine) free(n uint64) error {
	st := m.env.Store.State()
	most := max(st.Bytes-min(n, st.Bytes), minQueue)
	if m.env.MaxBytes() > 0 {
		left, err := m.removeGarbage(m.env.Batch)
		if err != nil {
			return err
		}
		return m.evict(most, left)
	}
	for left := m.env.Batch; st.Bytes > most && left > 0; left-- {
		if err := m.env.Remove(st.First); err != nil {
			return err
		}
		st = m.env.Store.State()
	}
	m.reconcile(0, true)
	return nil
}

// reconcile forgets the messages that the stream itself has removed, for a limit, a purge or
// damage. stored is a new message that the machine does not know yet, or 0. full says that the removals
// made room for a message. Flights keep their packet identifiers, because the
// client may know them.
func (m *Machine) reconcile(stored uint64, full bool) {
	st := m.env.Store.State()
	want := int(st.Msgs)
	if stored != 0 && stored >= st.First {
		want--
	}
	from := m.first
	m.first = st.First
	if len(m.refs) == want {
		return
	}
	forget := func(seq uint64, r ref) {
		m.forget(seq)
		if r.n > 0 {
			m.dropped(Drop{Full: full, Removed: !full})
		}
		m.gone++
	}
	if st.First-from <= uint64(len(m.refs)) || full {
		for seq := from; seq < st.First && len(m.refs) > want; seq++ {
			if r, ok := m.refs[seq]; ok {
				forget(seq, r)
			}
		}
	}
	if len(m.refs) != want {
		for seq, r := range m.refs {
			if m.env.Store.Has(seq) {
				continue
			}
			m.forget(seq)
			if r.n > 0 {
				m.dropped(Drop{Removed: true})
			}
		}
		for _, b := range m.backlogs {
			m.prune(b)
		}
	} else if m.gone > max(m.env.Batch, len(m.backlogs)) { // only frees memory: a backlog is also trimmed before each use
		m.gone = 0
		for _, b := range m.backlogs {
			m.trimGone(b)
		}
	}
}

// prune removes a backlog's entries whose messages are gone.
func (m *Machine) prune(b *backlog) {
	kept, moved := b.entries[:0], int32(0)
	for _, e := range b.entries {
		moved += e.cursors
		if m.refs[e.seq].n > 0 {
			e.cursors, moved = moved, 0
			kept = append(kept, e)
		} else {
			b.bytes -= uint64(e.size)
		}
	}
	b.entries = kept
	b.caughtUp += moved
	b.returned = slices.DeleteFunc(b.returned, func(o offer) bool { return m.refs[o.seq].n == 0 })
}
