package memtable

import (
	"slices"
	"sort"

	"petiole/storage"
	"petiole/storage/stamp"
)

const (
	// slotCost is the memory overhead of a message, excluding its contents.
	slotCost = 72
	// subjectCost is the memory, in bytes, that a changed subject takes: its summary, its map entry
	// and the checkpoint's copies. It counts towards the table's size only while a checkpoint runs,
	// and only for new subjects or in streams with many subjects. So it limits memory during
	// bursts, but at a steady rate it triggers no extra checkpoints, which would wear the flash.
	subjectCost = 832
	// copiesFrom is a message size in bytes. The part of a message beyond it counts twice against
	// the memory budget; see slot.cost.
	copiesFrom = 256 << 10
	// removedCost is the memory needed to record one removal.
	removedCost = 16
)

// slot holds one message in memory. subj is nil in an empty slot.
type slot struct {
	subj    *subj
	time    int64
	header  []byte
	data    []byte
	stamped bool
}

// stored returns the message, which may be stamped.
func (s *slot) stored(seq uint64) storage.Message {
	return storage.Message{Seq: seq, Time: s.time, Subject: s.subj.name, Header: s.header, Data: s.data, Stamped: s.stamped}
}

// message returns the message for a reader.
func (s *slot) message(seq uint64) storage.Message {
	m := s.stored(seq)
	if m.Stamped {
		new(stamp.Expander).Expand(&m) // cannot fail: this process has made the stamp
	}
	return m
}

func (s *slot) size() uint64 {
	m := s.stored(0)
	return m.Size()
}

// cost returns how many bytes the message counts against the memory budget. Large messages count
// extra, because a checkpoint holds more copies of them at a time.
func (s *slot) cost() int64 {
	n := int64(len(s.header) + len(s.data))
	return slotCost + n + max(n-copiesFrom, 0)
}

// sums holds the counters of one subject.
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
	id   uint64 // identifies the subject in the disk store's index of sequences; never reused
	sums
	// recent holds at least the subject's sequences that are not on disk yet, in ascending order.
	// It may also hold removed or saved sequences.
	recent []uint64
	ahead  *postingsWindow
	gen    uint64 // value of set.gen for the set of changes in which the subject last changed
	// snap holds the subject's counters as of the last Freeze, if they have changed since. The
	// checkpoint writes these saved counters, not the current ones.
	snap *snapshot
	mark int32 // position among the running checkpoint's changed subjects; see Frozen.Added
	// charged is set if this subject's memory (subjectCost) is already included in the size of the
	// set of changes that the field gen refers to.
	charged bool
	// dropped is set once the subject has lost its last message and has been deleted from
	// Table.subjects. In a table with a disk store, only checkpoints set this field, so a
	// checkpoint may read it without the lock.
	dropped bool
}

type snapshot struct {
	gen uint64
	sums
}

// postingsWindow caches part of a subject's sequences from the disk store, so that removing its
// oldest messages does not need a disk lookup for each.
type postingsWindow struct {
	seqs          []uint64
	from, through uint64 // seqs includes all of the subject's sequences in [from, through]
}

// cutRecent removes the sequences below seq from s.recent.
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

// searchRecent returns the index in s.recent of the first sequence at or after seq.
func (s *subj) searchRecent(seq uint64) int {
	return sort.Search(len(s.recent), func(i int) bool { return s.recent[i] >= seq })
}

// set holds the changes made between two calls of Freeze: the messages, removals and derived data
// that one checkpoint must write.
type set struct {
	gen     uint64
	base    uint64 // sequences from base on belong to this set or a later one
	chunks  []chunkRef
	emptied int // number of entries in chunks that are nil
	bytes   int64
	removed []uint64 // sequences of removed messages that are stored in an earlier set or in the disk store
	dirty   []*subj
	pages   map[uint64]*Page // changed bitmaps of deleted sequences, by number; a nil value is a dropped bitmap; the map is nil without a disk store
	purged  bool             // everything in earlier sets and the disk store was deleted
	stamped bool             // a message has been stamped

	// Freeze fills in the following fields.
	lsn    storage.LSN
	kvs    []storage.KV
	state  storage.State
	nextID uint64
	spans  []Span
}

// find returns the index in s.chunks of the chunk with the number no, or the index at which to
// insert it.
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

// add returns the empty slot for seq. seq must be higher than every sequence added before.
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
	c.live--
	if c.live > 0 {
		// Shrink the chunk if it is mostly empty. Skip the last chunk, which still receives
		// messages. Skip the first too, because in a stream used as a queue it is about to become
		// empty.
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
		// Keep the last entry even if it is empty. Otherwise a chunk that has been shrunk by packed
		// could become the last one, and such a chunk cannot take new messages.
		last := s.chunks[len(s.chunks)-1].no
		s.chunks = slices.Clone(slices.DeleteFunc(s.chunks, func(r chunkRef) bool { return r.c == nil && r.no != last }))
		s.emptied = 0
		if s.chunks[len(s.chunks)-1].c == nil {
			s.emptied = 1
		}
	}
}

// release returns the chunks to the pool. The set must not be read afterwards.
func (s *set) release() {
	for _, r := range s.chunks {
		r.c.release()
	}
	s.chunks = nil
}
