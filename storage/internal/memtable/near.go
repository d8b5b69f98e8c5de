package memtable

import (
	"slices"

	"petiole/storage"
)

// The last message that a pattern selects is often one of the newest. Checking those first avoids
// matching all subject names, which may be millions and not even in memory.

const (
	// nearMax is the number of newest messages to check. A pattern that is known to select fewer
	// subjects is answered from its subjects instead.
	nearMax = 512
	// nearStep is the number of messages read from the disk store at once.
	nearStep = 64
)

// lastNear looks for the last message up to upto that matches pattern, but checks only the newest
// nearMax messages. It returns false if it finds none there.
func (t *Table) lastNear(pattern string, upto uint64) (seq uint64, ok bool) {
	seq, stored := t.lastInMemory(pattern, upto)
	for seq == 0 && len(stored) > 0 {
		n := min(len(stored), nearStep)
		var whole bool
		seq, whole = t.lastStored(pattern, stored[:n])
		if !whole {
			return 0, false
		}
		stored = stored[n:]
	}
	return seq, seq != 0
}

// lastInMemory is the part of lastNear that searches the messages held in memory. The result stored
// lists the sequences to check next, which are only on disk, in descending order.
func (t *Table) lastInMemory(pattern string, upto uint64) (seq uint64, stored []uint64) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.closed || t.msgs == 0 {
		return 0, nil
	}
	at := min(upto, t.last)
	for range nearMax {
		q, ok := t.gaps.prev(at, t.first)
		if !ok {
			break
		}
		if sl := t.slot(q); sl == nil {
			stored = append(stored, q)
		} else if storage.MatchSubject(pattern, sl.subj.name) {
			return q, nil
		}
		at = q - 1
	}
	return 0, stored
}

// lastStored returns the highest of seqs that pattern selects, or 0. seqs is in descending order.
// whole is false if some messages could not be read.
func (t *Table) lastStored(pattern string, seqs []uint64) (seq uint64, whole bool) {
	if t.disk == nil {
		return 0, false
	}
	first, last := seqs[len(seqs)-1], seqs[0]
	// Allow for more messages than were asked for, because the disk store may still hold removed
	// ones in this range.
	metas, through, err := t.disk.Metas(first, last, 2*nearStep, nil)
	if err != nil || through < last {
		return 0, false
	}
	for _, q := range seqs {
		i, ok := slices.BinarySearchFunc(metas, q, func(m Meta, q uint64) int {
			if m.Seq < q {
				return -1
			}
			return int(min(m.Seq-q, 1))
		})
		if !ok || metas[i].Err != nil {
			return 0, false
		}
		if storage.MatchSubject(pattern, metas[i].Subject) {
			return q, true
		}
	}
	return 0, true
}
