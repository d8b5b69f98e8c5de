package multiraft

import (
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"petiole/storage"
)

// entryOverhead approximates the memory that an entry needs in addition to its data. An entry's
// weight is the sum of both, in bytes.
const entryOverhead = 192

func weight(e *pb.Entry) int64 { return int64(len(e.Data)) + entryOverhead }

type slot struct {
	entry *pb.Entry
	lsn   storage.LSN // the LSN of the newest record that holds this entry
	stamp int64       // a running total of the size in memory of all groups' entries, up to this entry; it shows the entry's age
	sum   int64       // a running total of the size in memory of this replica's entries, up to this entry
}

// store mirrors in memory what a replica has appended to the shared log. It implements
// [raft.Storage]. For lagging followers it also keeps entries that a restart would no longer
// replay.
type store struct {
	restartPoint
	hard   hardState
	before entryID // the index and term of the entry before slots[0]
	slots  []slot
}

func (s *store) last() uint64 { return s.before.index + uint64(len(s.slots)) }

func (s *store) at(index uint64) *slot { return &s.slots[index-s.before.index-1] }

// span returns the entries with from < index <= to.
func (s *store) span(from, to uint64) []slot {
	from, to = max(from, s.before.index), min(to, s.last())
	if from >= to {
		return nil
	}
	return s.slots[from-s.before.index : to-s.before.index]
}

// weight returns the size in memory of the entries with from < index <= to.
func (s *store) weight(from, to uint64) int64 {
	span := s.span(from, to)
	if len(span) == 0 {
		return 0
	}
	return span[len(span)-1].sum - span[0].sum + weight(span[0].entry)
}

// run copies the first entries with from < index <= to. It takes one, and more up to the size limit.
func (s *store) run(from, to uint64, limit int64) store {
	run := store{before: s.id(max(from, s.before.index))}
	for _, e := range s.span(from, to) {
		limit -= weight(e.entry)
		if limit < 0 && len(run.slots) > 0 {
			break
		}
		run.put(e)
	}
	return run
}

// changesMembers reports whether an entry with from < index <= to changes the members.
func (s *store) changesMembers(from, to uint64) bool {
	return slices.ContainsFunc(s.span(from, to), func(e slot) bool { return e.entry.GetType() != pb.EntryNormal })
}

// id returns the index and term of the entry at an index. The term is 0 if the store does not know
// the entry.
func (s *store) id(index uint64) entryID {
	term, _ := s.Term(index)
	return entryID{index, term}
}

// put appends an entry, and drops any entries at or above its index.
func (s *store) put(e slot) {
	n := int(e.entry.GetIndex() - s.before.index - 1)
	e.sum = weight(e.entry)
	if n > 0 {
		e.sum += s.slots[n-1].sum
	}
	clear(s.slots[n:])
	s.slots = append(s.slots[:n], e)
}

// compact drops the entries up to index from memory, but only those whose slot.stamp is below the
// argument stamp.
func (s *store) compact(index uint64, stamp int64) {
	span, n := s.span(0, index), 0
	for n < len(span) && span[n].stamp < stamp {
		n++
	}
	if n == 0 {
		return
	}
	s.before = s.id(s.before.index + uint64(n))
	clear(s.slots[:n])
	s.slots = s.slots[n:]
	if len(s.slots) < n {
		s.slots = slices.Clone(s.slots)
	}
}

// aloneSinceRecovery reports whether the replica was recovered, and its group has had no other member since.
func (s *store) aloneSinceRecovery() bool {
	recovered := s.flags&replicaRecovered != 0
	return recovered && len(members(s.conf)) == 1 && !s.changesMembers(s.base.index, s.last())
}

func (s *store) InitialState() (*pb.HardState, *pb.ConfState, error) {
	hard := &pb.HardState{Term: new(s.hard.term), Vote: new(s.hard.vote), Commit: new(s.hard.commit)}
	return hard, s.conf, nil
}

func (s *store) Entries(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	switch {
	case lo <= s.before.index:
		return nil, raft.ErrCompacted
	case hi > s.last()+1:
		return nil, raft.ErrUnavailable
	}
	var entries []*pb.Entry
	var size uint64
	for _, e := range s.span(lo-1, hi-1) {
		size += uint64(weight(e.entry))
		if size > maxSize && len(entries) > 0 {
			break
		}
		entries = append(entries, e.entry)
	}
	return entries, nil
}

func (s *store) Term(index uint64) (uint64, error) {
	switch {
	case index < s.before.index:
		return 0, raft.ErrCompacted
	case index == s.before.index:
		return s.before.term, nil
	case index > s.last():
		return 0, raft.ErrUnavailable
	}
	return s.at(index).entry.GetTerm(), nil
}

func (s *store) FirstIndex() (uint64, error) { return s.before.index + 1, nil }

func (s *store) LastIndex() (uint64, error) { return s.last(), nil }

// Snapshot returns no data, only the index that a follower must reach to continue with entries.
func (s *store) Snapshot() (*pb.Snapshot, error) { return raftSnapshot(s.before, nil), nil }

func raftSnapshot(id entryID, conf *pb.ConfState) *pb.Snapshot {
	return &pb.Snapshot{Metadata: &pb.SnapshotMetadata{Index: &id.index, Term: &id.term, ConfState: conf}}
}
