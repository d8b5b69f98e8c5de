package table

import (
	"errors"

	"petiole/storage"
)

// Removals work over damage of the image. Otherwise nobody could make room in a stream that is
// full, or old. What the damaged part would have said is found another way, exactly or not at
// all, so that sums stay right. The postings know whose a message is that cannot be read. The
// messages know which are a subject's whose postings cannot be read.

// OnDamage has fn called when a removal meets damage of the image, once until it is repaired. It
// is called with the table locked: it must not use the table, nor block.
func OnDamage(t *Table, fn func(error)) { t.onDamage = fn }

// OnAnyDamage has fn called whenever the table finds the image inconsistent, by readers too. The
// table may be locked: fn must not use it, nor block.
func OnAnyDamage(t *Table, fn func(error)) { t.onAny = fn }

func (t *Table) found(damage error) {
	if t.onAny != nil {
		t.onAny(damage)
	}
}

// noteDamage notes damage of the image, and reports whether err is any. The caller has another
// way, and holds the lock for writing.
func (t *Table) noteDamage(err error) bool {
	if t.image == nil || t.broken != nil || !errors.Is(err, storage.ErrCorrupt) {
		return false
	}
	if t.damage == nil {
		t.damage = err
		t.found(err)
		if t.onDamage != nil {
			t.onDamage(err)
		}
	}
	return true
}

const (
	// metasRead is how many messages are looked at in one call of Metas, and
	// backRead how many sequences at once on the way down.
	metasRead = 256
	backRead  = 4096
)

// posts is Image.Posts for the writer. If they are damaged, the messages in
// [from, to] tell.
func (t *Table) posts(s *subj, from, to uint64, n int, dst []uint64) (seqs []uint64, through uint64, err error) {
	had := len(dst)
	if dst, through, err = t.image.Posts(s.id, from, n, dst); err == nil || !t.noteDamage(err) {
		return dst, through, err
	}
	return t.scanFor(s, from, to, n, dst[:had])
}

// postsBefore is Image.PostsBefore for the writer. If they are damaged, the
// messages tell.
func (t *Table) postsBefore(s *subj, upto uint64) (seqs []uint64, down uint64, err error) {
	if seqs, down, err = t.image.PostsBefore(s.id, upto, nil); err == nil || !t.noteDamage(err) {
		return seqs, down, err
	}
	upto = min(upto, t.diskEnd()-1)
	lowest := max(t.first, s.first)
	for down = upto + 1; down > lowest; {
		to := down - 1
		if down = lowest; to >= backRead && to-backRead+1 > lowest {
			down = to - backRead + 1
		}
		if seqs, _, err = t.scanFor(s, down, to, backRead, nil); err != nil || len(seqs) > 0 {
			return seqs, down, err
		}
	}
	return nil, 0, nil
}

// scanFor appends to dst the sequences in [from, to] that exist and are of s, n at
// least if there are as many; through says up to where the answer is complete.
func (t *Table) scanFor(s *subj, from, to uint64, n int, dst []uint64) (seqs []uint64, through uint64, err error) {
	had := len(dst)
	var buf []Meta
	for from <= to && len(dst)-had < n {
		if buf, through, err = t.image.Metas(from, to, metasRead, buf[:0]); err != nil {
			return dst[:had], 0, err
		}
		seen := buf
		for seq, ok := t.gone.next(max(from, t.first), through); ok; seq, ok = t.gone.next(seq+1, through) {
			for len(seen) > 0 && seen[0].Seq < seq {
				seen = seen[1:]
			}
			switch {
			case len(seen) == 0 || seen[0].Seq != seq:
				return dst[:had], 0, t.errMissing(seq) // nobody can tell whose it was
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

// hidden is what damage hides of a subject's messages: so many of them do not tell
// their size, and have that many octets together.
type hidden struct{ msgs, bytes uint64 }

// hiddenRead is how many messages of a subject are looked at to find out what
// others, which damage hides, have.
const hiddenRead = 4096

// hiddenSize returns the size of a message of s that is about to be removed, and does
// not tell its size: what the subject has beyond those that do, which is right if
// it is the only one, and right in the end, when all of them are removed.
func (t *Table) hiddenSize(s *subj) uint64 {
	h := t.hidden[s.name]
	if h.msgs == 0 {
		if s.msgs <= hiddenRead {
			h = t.findHidden(s)
		}
		if h.msgs == 0 { // a repair will tell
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

// findHidden finds out what damage hides of a subject's messages; nothing if it hides
// which there are.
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
		} else if buf, _, err = t.image.Metas(seq, seq, 1, buf[:0]); err == nil && len(buf) > 0 {
			size = buf[0].Size
		}
		if size == 0 {
			h.msgs++
		} else if h.bytes -= size; h.bytes > s.bytes {
			return hidden{} // the sums are damaged
		}
	}
	return h
}
