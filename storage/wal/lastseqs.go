package wal

import "petiole/storage"

// lastSeqs tracks the last message sequence of each stream (group). Every record stores its
// stream's value. After damage, the stream's next intact record then reveals how many sequences
// were lost. Nothing else could, because a record with a destroyed header leaves no trace.
type lastSeqs struct {
	groups map[storage.GroupID]*lastSeq
	recent *lastSeq // cache of the most recently used entry; the field group says which group it belongs to
	group  storage.GroupID
	// lastUnknown is the LSN of the newest record whose group's last sequence is unknown, because
	// the group is not tracked or the record was written before Open.
	lastUnknown storage.LSN
}

// lastSeq is a group's last sequence after all appended records.
type lastSeq struct {
	seq   uint32
	since storage.LSN // records below this LSN were appended before seq was last corrected
	used  storage.LSN // LSN of the group's last record; only an upper bound until the group's first append after SetLast
}

// of returns a group's entry, or nil if the group is not tracked.
func (l *lastSeqs) of(g storage.GroupID) *lastSeq {
	if l.group != g {
		l.group, l.recent = g, l.groups[g]
	}
	return l.recent
}

// next advances the group's last sequence for the record with that LSN, and returns the value for
// Record.Last.
func (l *lastSeqs) next(lsn storage.LSN, g storage.GroupID, messages func(head []byte) int, parts [][]byte) uint32 {
	s := l.of(g)
	if s == nil {
		if g != storage.MetaGroup {
			l.lastUnknown = lsn
		}
		return 0
	}
	s.used = lsn
	if messages != nil && len(parts) > 0 {
		s.seq += uint32(messages(parts[0]))
	}
	return s.seq
}

// SetLast starts tracking a group's last message sequence, and sets it to last. None of the group's
// records may be in flight. From then on, each record of the group stores in Record.Last what the
// last sequence will be once the record is applied, as computed with Options.Messages. After a
// replay with losses, these values and the [SegmentSummary] show how many sequences each group
// lost. Records of untracked groups carry 0.
func (l *Log) SetLast(g storage.GroupID, last uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lastSeqs.groups == nil {
		l.lastSeqs.groups = map[storage.GroupID]*lastSeq{}
	}
	l.lastSeqs.groups[g] = &lastSeq{uint32(last), l.next, l.next - 1}
	l.lastSeqs.group = 0
}

// CorrectLast reports a group's actual last sequence after r was applied. It can differ from the
// expected one, for example if a message was refused. Later appends use the corrected value.
func (l *Log) CorrectLast(r *Record, last uint64) {
	if r.Last == uint32(last) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if s := l.lastSeqs.of(r.Group); s != nil && r.LSN >= s.since {
		s.seq += uint32(last) - r.Last
		s.since = l.next
	}
}

// ForgetLast stops tracking a group that will have no more records.
func (l *Log) ForgetLast(g storage.GroupID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.lastSeqs.groups, g)
	l.lastSeqs.group = 0
}
