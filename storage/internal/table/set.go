package table

import (
	"slices"
	"sort"

	"petiole/storage"
)

const (
	// slotCost is what a message costs in memory beside its contents.
	slotCost = 64
	// subjectCost is the memory of a changed subject: summary, map entry and the checkpoint's
	// copies. It counts for new subjects and in streams of many, only while a checkpoint runs.
	// So it bounds bursts, and causes no extra checkpoints, which wear the flash, at a steady pace.
	subjectCost = 832
	// copiesFrom is from what size on messages count twice.
	copiesFrom = 256 << 10
	// removedCost is what remembering one removal costs.
	removedCost = 16
)

// slot is one message held in memory; subj is nil where there is none.
type slot struct {
	subj   *subj
	time   int64
	header []byte
	data   []byte
}

func (s *slot) message(seq uint64) storage.Message {
	return storage.Message{Seq: seq, Time: s.time, Subject: s.subj.name, Header: s.header, Data: s.data}
}

func (s *slot) size() uint64 {
	m := storage.Message{Subject: s.subj.name, Header: s.header, Data: s.data}
	return m.Size()
}

// cost returns what the message takes of the budget for messages in memory. The larger
// it is, the more there are at a time of the copies that a checkpoint makes of it.
func (s *slot) cost() int64 {
	n := int64(len(s.header) + len(s.data))
	return slotCost + n + max(n-copiesFrom, 0)
}

// sums is what is kept about one subject.
type sums struct {
	msgs, bytes, first, last uint64
}

func (s sums) state() storage.SubjectState {
	return storage.SubjectState{Msgs: s.msgs, First: s.first, Last: s.last}
}

// subj is one subject of the stream. A subject without messages stays until
// its removal has been checkpointed.
type subj struct {
	name string
	id   uint64 // names its postings in the image; never reused
	sums
	// recent holds, ascending, at least the sequences that the image does not
	// hold; sequences that are gone or in the image too may be among them.
	recent []uint64
	ahead  *ahead
	gen    uint64 // generation of the last change
	// snap holds the values at the last freeze, if they changed since.
	snap *snapshot
	mark int32 // of the checkpoint that runs
	// charged says that the set of generation gen counts subjectCost for it.
	charged bool
	// dropped says that the subject lost its last message and left Table.subjects. Over an
	// image only checkpoints set it, so they read it without the lock.
	dropped bool
}

type snapshot struct {
	gen uint64
	sums
}

// ahead is a piece of a subject's postings, kept so that removing from the
// front does not look up one at a time.
type ahead struct {
	seqs          []uint64
	from, through uint64 // seqs holds all there are in [from, through]
}

// cutRecent cuts recent to what lies at or after seq.
func (s *subj) cutRecent(seq uint64) {
	i := 0
	for i < len(s.recent) && s.recent[i] < seq {
		i++
	}
	switch {
	case i == 0:
	case i == len(s.recent):
		if cap(s.recent) > 64 {
			s.recent = nil
		} else {
			s.recent = s.recent[:0]
		}
	case len(s.recent) <= 64:
		s.recent = s.recent[:copy(s.recent, s.recent[i:])]
	default:
		s.recent = s.recent[i:]
	}
}

// searchRecent returns the index of the first recent sequence at or after seq.
func (s *subj) searchRecent(seq uint64) int {
	return sort.Search(len(s.recent), func(i int) bool { return s.recent[i] >= seq })
}

// set is what has changed since a freeze: the messages, removals and
// everything derived that the next checkpoint has to write.
type set struct {
	gen     uint64
	base    uint64 // sequences from here on are this set's (or a later one's)
	chunks  []chunkRef
	emptied int // how many of them have no chunk
	bytes   int64
	removed []uint64 // sequences an earlier set or the image holds, removed in this
	dirty   []*subj
	pages   map[uint64]*Page // changed pages, nil if dropped; no map without an image
	purged  bool             // nothing of earlier sets and the image remains

	// Filled in by Freeze.
	lsn    storage.LSN
	kvs    []storage.KV
	state  storage.State
	nextID uint64
	spans  []Span
}

// find returns the index of the chunk that holds seq or would hold it.
func (s *set) find(no uint64) (int, bool) {
	n := len(s.chunks)
	if n == 0 || no > s.chunks[n-1].no {
		return n, false
	}
	if s.chunks[n-1].no == no {
		return n - 1, true
	}
	if no < s.chunks[0].no {
		return 0, false
	}
	if i := no - s.chunks[0].no; i < uint64(n) && s.chunks[i].no == no {
		return int(i), true
	}
	i := sort.Search(n, func(i int) bool { return s.chunks[i].no >= no })
	return i, s.chunks[i].no == no
}

// slot returns the message at seq, or nil.
func (s *set) slot(seq uint64) *slot {
	i, ok := s.find(seq >> chunkShift)
	if !ok || s.chunks[i].c == nil {
		return nil
	}
	if sl := s.chunks[i].c.slot(seq); sl != nil && sl.subj != nil {
		return sl
	}
	return nil
}

// add returns the empty slot for seq, which is higher than any before.
func (s *set) add(seq uint64) *slot {
	no := seq >> chunkShift
	n := len(s.chunks)
	if n == 0 || s.chunks[n-1].no != no {
		if n > 1 {
			s.chunks[n-1].c = s.chunks[n-1].c.packed()
		}
		s.chunks = append(s.chunks, chunkRef{no: no, c: newChunk()})
		n++
	} else if s.chunks[n-1].c == nil {
		s.chunks[n-1].c = newChunk()
		s.emptied--
	}
	c := s.chunks[n-1].c
	c.live++
	return &c.slots[seq%chunkLen]
}

// remove empties the slot at seq, which holds a message.
func (s *set) remove(seq uint64) {
	i, _ := s.find(seq >> chunkShift)
	c := s.chunks[i].c
	sl := c.slot(seq)
	s.bytes -= sl.cost()
	if sl.subj.charged {
		sl.subj.charged = false
		s.bytes -= subjectCost
	}
	*sl = slot{}
	if c.live--; c.live > 0 {
		// The last chunk takes more messages, and a queue is about to empty the first.
		if i > 0 && i < len(s.chunks)-1 {
			s.chunks[i].c = c.packed()
		}
		return
	}
	c.release()
	s.chunks[i].c = nil
	s.emptied++
	for len(s.chunks) > 0 && s.chunks[0].c == nil {
		s.chunks, s.emptied = s.chunks[1:], s.emptied-1
	}
	if s.emptied > 64 && s.emptied > len(s.chunks)/2 {
		// The last entry stays, or a packed chunk would take its place.
		last := s.chunks[len(s.chunks)-1].no
		s.chunks = slices.Clone(slices.DeleteFunc(s.chunks, func(r chunkRef) bool { return r.c == nil && r.no != last }))
		if s.emptied = 0; s.chunks[len(s.chunks)-1].c == nil {
			s.emptied = 1
		}
	}
}

// release gives the chunks back; no one may read the set any more.
func (s *set) release() {
	for _, r := range s.chunks {
		r.c.release()
	}
	s.chunks = nil
}
