package consumer

import (
	"iter"
	"slices"
	"sort"

	"petiole/storage"
)

// seqBlock is the largest number of sequences in one block of a seqList.
const seqBlock = 512

// seqList is an ascending list of sequences that only shrinks. It can hold one sequence per subject
// of a stream, so it is split into blocks. A removal then shifts only the rest of one block.
type seqList struct {
	blocks [][]uint64 // no block is empty
	n      int
}

// newSeqList takes ownership of seqs, which must be ascending.
func newSeqList(seqs []uint64) seqList {
	return seqList{blocks: slices.Collect(slices.Chunk(seqs, seqBlock)), n: len(seqs)}
}

func (l *seqList) len() int { return l.n }

func (l *seqList) first() uint64 { return l.blocks[0][0] }

func (l *seqList) clone() seqList { return newSeqList(slices.Concat(l.blocks...)) }

func (l *seqList) all() iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for _, b := range l.blocks {
			for _, seq := range b {
				if !yield(seq) {
					return
				}
			}
		}
	}
}

// block returns the index of the first block that does not end before seq.
func (l *seqList) block(seq uint64) int {
	return sort.Search(len(l.blocks), func(i int) bool { return l.blocks[i][len(l.blocks[i])-1] >= seq })
}

func (l *seqList) has(seq uint64) (found bool) {
	if i := l.block(seq); i < len(l.blocks) {
		_, found = slices.BinarySearch(l.blocks[i], seq)
	}
	return found
}

// remove removes the sequences in span for which gone is true, or all of them if gone is nil. It
// returns their number.
func (l *seqList) remove(span storage.Span, gone func(uint64) bool) int {
	had, from := l.n, l.block(span.First)
	kept, i := from, from
	for ; i < len(l.blocks) && l.blocks[i][0] <= span.Last; i++ {
		b := l.blocks[i]
		lo, _ := slices.BinarySearch(b, span.First)
		hi := sort.Search(len(b), func(j int) bool { return b[j] > span.Last })
		stay := 0
		if gone != nil {
			stay = len(slices.DeleteFunc(b[lo:hi], gone))
		}
		l.n -= hi - lo - stay
		if lo+stay == 0 {
			b = b[hi:]
		} else {
			b = slices.Delete(b, lo+stay, hi)
		}
		if len(b) > 0 {
			l.blocks[kept] = b
			kept++
		}
	}
	l.blocks = slices.Delete(l.blocks, kept, i)
	return had - l.n
}

// removeThrough removes all sequences up to and including seq.
func (l *seqList) removeThrough(seq uint64) { l.remove(storage.Span{Last: seq}, nil) }
