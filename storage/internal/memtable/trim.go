package memtable

import "fmt"

// Trim deletes the first messages of a subject; see storage.Store.
func (t *Table) Trim(subject string, upto, n uint64) (uint64, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.writable(); err != nil {
		return 0, err
	}
	if upto == 0 || upto > t.last {
		upto = t.last + 1
	}
	if subject == "" {
		return t.trimFront(upto, n)
	}
	s, err := t.lookup(subject)
	if s == nil || err != nil || s.msgs == 0 || n == 0 {
		return 0, err
	}
	if s.last < upto && s.msgs <= n {
		if t.live == 1 {
			return t.purgeAll(), nil
		}
		return t.purgeSubject(s)
	}
	return t.trimSubject(s, upto, n)
}

// trimFront deletes the first n messages, or as many as there are below upto.
func (t *Table) trimFront(upto, n uint64) (uint64, error) {
	if t.last < upto && t.msgs <= n {
		return t.purgeAll(), nil
	}
	for k := range n {
		if t.msgs == 0 || t.first >= upto {
			return k, nil
		}
		if _, err := t.remove(t.first); err != nil {
			return k, fmt.Errorf("trim: %w", err)
		}
	}
	return n, nil
}

// trimSubject is like trimFront, for one subject that keeps some of its messages. Reading a
// message's size takes far longer than removing the message. So if fewer messages remain than are
// removed, it reads the sizes of the remaining ones instead.
func (t *Table) trimSubject(s *subj, upto, n uint64) (uint64, error) {
	if n == 1 {
		return t.trimEach(s, upto, n)
	}
	seqs := make([]uint64, 0, min(n, s.msgs))
	next := s.first
	for next < upto && uint64(len(seqs)) < n {
		seqs = append(seqs, next)
		var err error
		if next, err = t.nextOf(s, next+1); err != nil {
			return t.trimEach(s, upto, n) // fall back to removing the messages one by one, which works around damage
		}
	}
	rest := s.msgs - uint64(len(seqs))
	if rest >= uint64(len(seqs)) {
		return t.trimEach(s, upto, n)
	}
	stay, ok := t.sizeOfLast(s, next, rest)
	if !ok {
		return t.trimEach(s, upto, n)
	}
	t.touch(s)
	t.bytes -= min(s.bytes-stay, t.bytes)
	for _, q := range seqs {
		t.msgs--
		t.unlink(s, q)
	}
	s.msgs, s.bytes, s.first = rest, stay, next
	if err := t.settle(s, 0); err != nil {
		return uint64(len(seqs)), err
	}
	return uint64(len(seqs)), t.settleFirst()
}

// trimEach removes the messages one by one.
func (t *Table) trimEach(s *subj, upto, n uint64) (uint64, error) {
	for k := range n {
		if s.msgs == 0 || s.first >= upto {
			return k, nil
		}
		if _, err := t.removeOf(s, s.first); err != nil {
			return k, fmt.Errorf("trim: %w", err)
		}
	}
	return n, nil
}

// sizeOfLast returns the total size of a subject's last n messages. seq is the sequence of the
// first of them. ok is false if any of them is unreadable.
func (t *Table) sizeOfLast(s *subj, seq, n uint64) (bytes uint64, ok bool) {
	for ; n > 0; n-- {
		size := t.sizeOf(seq)
		if size == 0 {
			return 0, false
		}
		bytes += size
		if n > 1 {
			var err error
			if seq, err = t.nextOf(s, seq+1); err != nil {
				return 0, false
			}
		}
	}
	return bytes, bytes <= s.bytes
}
