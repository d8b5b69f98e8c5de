package memtable

import (
	"errors"

	"petiole/storage"
)

// Removing a message must work even where the disk store is damaged. Otherwise the stream's limits
// could not free space in a damaged stream. The code in this file recovers the lost information
// from another source, exactly or not at all, so that the counters stay correct. If a message is
// unreadable, the index of each subject's sequences (the postings) gives its subject. If that index
// is unreadable, scanning the messages gives the subject's sequences.

// OnDamage sets the callback for damage that a removal finds in the disk store. fn is called for
// the first such damage, and not again until after a repair. It runs with the table locked, so it
// must not use the table or block.
func OnDamage(t *Table, fn func(error)) { t.onDamage = fn }

// OnAnyDamage sets the callback for every inconsistency that the table finds in the disk store,
// including those found by readers. The table may be locked, so fn must not use it or block.
func OnAnyDamage(t *Table, fn func(error)) { t.onAny = fn }

func (t *Table) reportDamage(damage error) {
	if t.onAny != nil {
		t.onAny(damage)
	}
}

// noteDamage reports whether err is damage in the disk store that the caller may work around, and
// records it. The caller holds the write lock.
func (t *Table) noteDamage(err error) bool {
	if t.disk == nil || t.broken != nil || !errors.Is(err, storage.ErrCorrupt) {
		return false
	}
	if t.damage == nil {
		t.damage = err
		t.reportDamage(err)
		if t.onDamage != nil {
			t.onDamage(err)
		}
	}
	return true
}

const (
	// metasRead is the number of messages read in one call of DiskStore.Metas. backRead is the
	// number of sequences in one step of a backward scan.
	metasRead = 256
	backRead  = 4096
)

// posts returns the sequences of subject s from the disk store's subject index, for the table's
// writer. If that index is damaged, it scans the messages in [from, to] instead.
func (t *Table) posts(s *subj, from, to uint64, n int, dst []uint64) (seqs []uint64, through uint64, err error) {
	had := len(dst)
	if dst, through, err = t.disk.Posts(s.id, from, n, dst); err == nil || !t.noteDamage(err) {
		return dst, through, err
	}
	return t.scanFor(s, from, to, n, dst[:had])
}

// postsBefore returns the highest sequences of subject s up to upto from the disk store's subject
// index, for the table's writer. If that index is damaged, it scans the messages instead.
func (t *Table) postsBefore(s *subj, upto uint64) (seqs []uint64, down uint64, err error) {
	if seqs, down, err = t.disk.PostsBefore(s.id, upto, nil); err == nil || !t.noteDamage(err) {
		return seqs, down, err
	}
	upto = min(upto, t.diskEnd()-1)
	lowest := max(t.first, s.first)
	for down = upto + 1; down > lowest; {
		to := down - 1
		down = lowest
		if to >= backRead && to-backRead+1 > lowest {
			down = to - backRead + 1
		}
		if seqs, _, err = t.scanFor(s, down, to, backRead, nil); err != nil || len(seqs) > 0 {
			return seqs, down, err
		}
	}
	return nil, 0, nil
}

// scanFor finds the sequences of subject s in [from, to] by reading the messages, and appends them
// to dst. It finds at least n if there are that many. The result is complete up to the returned
// sequence, through.
func (t *Table) scanFor(s *subj, from, to uint64, n int, dst []uint64) (seqs []uint64, through uint64, err error) {
	had := len(dst)
	var buf []Meta
	for from <= to && len(dst)-had < n {
		if buf, through, err = t.disk.Metas(from, to, metasRead, buf[:0]); err != nil {
			return dst[:had], 0, err
		}
		seen := buf
		for seq, ok := t.gaps.next(max(from, t.first), through); ok; seq, ok = t.gaps.next(seq+1, through) {
			for len(seen) > 0 && seen[0].Seq < seq {
				seen = seen[1:]
			}
			switch {
			case len(seen) == 0 || seen[0].Seq != seq:
				return dst[:had], 0, t.errMissing(seq) // the unreadable message may belong to s, so the result would be unreliable
			case seen[0].Err != nil:
				return dst[:had], 0, seen[0].Err
			case seen[0].Subject == s.name:
				dst = append(dst, seq)
			}
		}
		from = through + 1
	}
	return dst, through, nil
}

// hidden holds the number and the total size of a subject's messages whose sizes are unreadable.
type hidden struct{ msgs, bytes uint64 }

// hiddenRead is the most messages of one subject that findHidden reads when it looks for unreadable
// sizes.
const hiddenRead = 4096

// hiddenSize estimates the size of a message of subject s that is about to be removed and whose
// size is unreadable. It subtracts the sizes of the readable messages from the subject's total, and
// divides the rest equally among the unreadable ones. That is exact for a single damaged message,
// and exact in total once all are removed.
func (t *Table) hiddenSize(s *subj) uint64 {
	h := t.hidden[s.name]
	if h.msgs == 0 {
		if s.msgs <= hiddenRead {
			h = t.findHidden(s)
		}
		if h.msgs == 0 { // the size cannot be derived, so use the subject's average; a repair corrects it
			return s.bytes / s.msgs
		}
	}
	size := h.bytes / h.msgs
	if t.hidden == nil {
		t.hidden = map[string]hidden{}
	}
	t.hidden[s.name] = hidden{h.msgs - 1, h.bytes - size}
	return size
}

// findHidden counts the messages of s with unreadable sizes, and their total size. It returns zero
// if the subject's sequences are unreadable too.
func (t *Table) findHidden(s *subj) (h hidden) {
	seqs, err := t.seqsOf(s, s.last+1, nil)
	if err != nil || uint64(len(seqs)) != s.msgs {
		return hidden{}
	}
	var buf []Meta
	h.bytes = s.bytes
	for _, seq := range seqs {
		size := uint64(0)
		if sl := t.slot(seq); sl != nil {
			size = sl.size()
		} else if buf, _, err = t.disk.Metas(seq, seq, 1, buf[:0]); err == nil && len(buf) > 0 {
			size = buf[0].Size
		}
		if size == 0 {
			h.msgs++
			continue
		}
		h.bytes -= size
		if h.bytes > s.bytes {
			return hidden{} // the subtraction wrapped around, so the subject's counters are damaged
		}
	}
	return h
}
