package group

import (
	"fmt"
	"slices"

	"petiole/storage"
	"petiole/storage/wal"
)

// replay rebuilds the replicas from the log's records, and determines which of them damage has
// affected.
type replay struct {
	replicas map[storage.GroupID]*replayed
	newest   map[ID]*replayed // each group's newest replica, which supersedes its earlier ones
	number   storage.GroupID  // the highest replica number in use
	stamp    int64
	damaged  bool
	checksum uint32 // the replica checksum of the last record
	blind    bool   // the log is damaged after its last readable record, so a newly created replica may have vanished
}

// replayed is one replica's state as rebuilt from its records.
type replayed struct {
	number       storage.GroupID
	self         ReplicaID
	hard         hardState
	last         entryID
	restartPoint restartPoint
	restartLSN   storage.LSN
	entries      map[entryID]link
	count        uint32    // the number of its records
	doubt        *wal.Lost // damage that may have destroyed its newest record
}

// link is an entry and the term of its predecessor.
type link struct {
	slot
	prevTerm uint64
}

func newReplay() *replay {
	return &replay{replicas: map[storage.GroupID]*replayed{}, newest: map[ID]*replayed{}, number: storage.MetaGroup}
}

func (p *replay) record(w wal.Record) error {
	rec, err := decodeRecord(w.Data)
	if err != nil {
		return fmt.Errorf("record %d: %w", w.LSN, err)
	}
	p.checksum, p.blind = rec.checksum, false
	r := p.replicas[w.Group]
	if r == nil {
		r = &replayed{number: w.Group, self: rec.self, entries: map[entryID]link{}, restartPoint: restartPoint{conf: newConf()}}
		p.replicas[w.Group], p.number = r, max(p.number, w.Group)
	}
	if rec.kind == kindRestartPoint {
		r.restartPoint, r.restartLSN = rec.restartPoint, w.LSN
	} else {
		p.stamp += weight(rec.entry)
		r.entries[rec.id] = link{slot{entry: rec.entry, lsn: w.LSN, stamp: p.stamp}, rec.prevTerm}
	}
	if rec.kind != kindCopy || copyCuts {
		r.hard, r.last, r.doubt = rec.hard, rec.id, nil
		p.newest[rec.group] = r
	}
	if r.doubt == nil || w.Last == r.count+1 {
		r.count, r.doubt = w.Last, nil
	}
	return nil
}

func (p *replay) lost(l wal.Lost) error {
	p.damaged = p.damaged || !l.Before
	p.blind = p.blind || p.replicas[l.Group] == nil
	for number, r := range p.replicas {
		if r.doubt == nil && (l.Group == 0 || l.Group == number) {
			r.doubt = &l
		}
	}
	return nil
}

// note uses a segment's summary to clear the suspicion of lost records from replicas that had no
// record in the segment's damaged part.
func (p *replay) note(n *wal.SegmentSummary) error {
	for number, r := range p.replicas {
		if r.doubt == nil || r.doubt.Last >= n.Next {
			continue
		}
		if count, listed := n.Last(number); listed && count == r.count || !listed && n.CompleteFrom <= r.doubt.First {
			r.doubt = nil
		}
	}
	return nil
}

// restore returns the replica's store and, if the replica is lost, the cause.
func (r *replayed) restore() (s store, cause string) {
	s = r.chain(r.last)
	switch {
	case r.restartLSN == 0:
		cause = "the log has lost the replica's place"
		s.base, s.floor = s.before, s.before.index
	case s.before.index > s.base.index || s.id(s.base.index) != s.base:
		cause = fmt.Sprintf("the log has lost entry %d", s.before.index)
		s = r.chain(r.reach())
	case s.flags&replicaDiverged != 0:
		cause = causeDiverged
	case s.flags&replicaRestored != 0:
		cause = "the store was restored from a backup or an older disk"
	case s.flags&replicaLost != 0:
		cause = "the log lost records before the last start"
	case r.doubt != nil:
		cause = fmt.Sprintf("%s is damaged at offset %d: %s", r.doubt.File, r.doubt.Offset, r.doubt.Reason)
	}
	s.hard.commit = min(max(s.hard.commit, s.base.index), s.last())
	if voteTwice {
		s.hard.vote = 0
	}
	return s, cause
}

// chain returns a store with the entry last and all its predecessors up to the first gap.
func (r *replayed) chain(last entryID) store {
	s := store{restartPoint: r.restartPoint, hard: r.hard, before: last}
	var slots []slot
	for l, ok := r.entries[last]; ok; l, ok = r.entries[s.before] {
		slots = append(slots, l.slot)
		s.before = entryID{s.before.index - 1, l.prevTerm}
	}
	for _, e := range slices.Backward(slots) {
		s.put(e)
	}
	return s
}

// reach returns the last entry of the unbroken sequence that begins where the replica's replay
// starts. Recover can use the entries up to it.
func (r *replayed) reach() entryID {
	next := map[entryID]entryID{}
	for id, l := range r.entries {
		if prev := (entryID{id.index - 1, l.prevTerm}); id.term > next[prev].term {
			next[prev] = id
		}
	}
	id := r.restartPoint.base
	for next[id].term != 0 {
		id = next[id]
	}
	return id
}
