package multiraft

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
	checksum uint32 // the checksum over the set of replicas that the last record carries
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
	count        uint32    // the number of the replica's records
	doubt        *wal.Lost // damage in the log that may have destroyed the replica's newest record, or nil
}

// link is a log entry together with the term of the entry before it.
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
		r = &replayed{
			number:       w.Group,
			self:         rec.self,
			entries:      map[entryID]link{},
			restartPoint: restartPoint{conf: newConf()},
		}
		p.replicas[w.Group], p.number = r, max(p.number, w.Group)
	}
	if rec.kind == kindRestartPoint {
		r.restartPoint, r.restartLSN = rec.restartPoint, w.LSN
	} else {
		p.stamp += weight(rec.entry)
		r.entries[rec.id] = link{slot{entry: rec.entry, lsn: w.LSN, stamp: p.stamp}, rec.prevTerm}
	}
	if rec.kind != kindCopy {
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

// note handles the summary of a log segment. Damage in a segment makes every replica suspect of
// having lost records. If the summary shows that a replica had no record in the damaged part, note
// clears that suspicion.
func (p *replay) note(n *wal.SegmentSummary) error {
	for number, r := range p.replicas {
		if r.doubt == nil || r.doubt.Last >= n.Next {
			continue
		}
		count, listed := n.Last(number)
		hasAll := listed && count == r.count
		wroteNone := !listed && n.CompleteFrom <= r.doubt.First
		if hasAll || wroteNone {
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
	return s, cause
}

// chain returns a store that holds the entry that the argument last identifies, and all entries
// before it, back to the first missing one.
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

// reach returns the last entry that can be reached without a gap from where the replica's replay
// begins. Recover can use the entries up to that one.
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
