package jetstream

import (
	"petiole/internal/jetstream/spill"
	"petiole/storage"
	"petiole/storage/wal"
)

// applyNotes passes a log segment's summary, which lists the streams' last sequences, to all
// streams. Each stream uses it to work out which of its sequences were in lost log records.
func (rc *recovery) applyNotes(n *wal.SegmentSummary) error {
	for _, g := range n.Groups {
		rc.catalog.Used(uint64(g.Group))
	}
	if !rc.journal.AnyLost() {
		return nil
	}
	for _, s := range rc.applier.groups {
		s.replica.Lock()
		s.replica.ApplySummaryLocked(n)
		s.replica.Unlock()
	}
	return nil
}

// checkLogEnd reports a loss if the log ends before a record that it is known to have had.
func (rc *recovery) checkLogEnd() error {
	if err := rc.journal.CheckEnd(max(rc.newest, rc.known.Applied), rc.lostRecords); err != nil {
		return err
	}
	rc.end = max(rc.end, rc.journal.Written())
	rc.journal.SetApplied(rc.end)
	for _, d := range rc.repairs.Offline.All() {
		d.InLog(rc.end)
	}
	return nil
}

// unsettledFrom returns the LSN of the first record in the lost range l that some stream may still
// need, because its checkpoint is older. It returns 0 if checkpoints cover the whole range.
func (rc *recovery) unsettledFrom(l *wal.Lost) storage.LSN {
	if len(rc.repairs.Offline.All()) > 0 {
		return l.First
	}
	from := storage.LSN(0)
	for _, s := range rc.applier.groups {
		if !s.replica.Memory && l.Last > s.replica.Applied() {
			from = storage.Earlier(from, max(l.First, s.replica.Applied()+1))
		}
	}
	return from
}

// lostRecords passes a gap in the log to the streams that it may affect.
func (rc *recovery) lostRecords(l wal.Lost) error {
	if l.Before {
		from := rc.unsettledFrom(&l)
		if from == 0 {
			return nil // an earlier start has handled this gap, or checkpoints cover all of it
		}
		l.First = from
		rc.log.Error("the log may have lost records before its oldest one", "first_lsn", l.First, "last_lsn", l.Last,
			"file", l.File, "reason", l.Reason)
	}
	rc.repairs.LostRecords.Add(uint64(l.Last - l.First + 1)) // only count the loss: package wal has already logged it
	if l.Group == storage.MetaGroup || l.Group == 0 {
		rc.metaLost = true
	}
	if l.Group == storage.MetaGroup {
		return nil
	}
	rc.journal.AddLost(l)
	miss := func(s *Stream) {
		s.replica.Lock()
		defer s.replica.Unlock()
		s.replica.LoseRecordsLocked(&l)
	}
	if l.Group != 0 {
		if s := rc.applier.groups[l.Group]; s != nil {
			miss(s)
		}
		if d := rc.repairs.Of(l.Group); d != nil {
			d.Hold(l.First)
		}
		return nil
	}
	for _, s := range rc.applier.groups {
		miss(s)
	}
	for _, d := range rc.repairs.Offline.All() {
		d.Hold(l.First)
	}
	return nil
}

// spillOrphans copies the log records whose group ID belongs to no known stream to the quarantine
// directory. They may belong to streams whose creation records were lost.
func (rc *recovery) spillOrphans(upTo storage.LSN) error {
	for g, from := range rc.orphans {
		if rc.applier.groups[g] != nil || rc.repairs.Of(g) != nil {
			continue
		}
		dir := rc.dir.Orphans(g)
		p := spill.NewWriter(rc.o.FS, dir)
		if err := rc.journal.Scan(g, from, upTo, func(*wal.Lost) {}, p.Add, func(*wal.SegmentSummary) {}); err != nil {
			return err
		}
		if err := p.Finish(); err != nil {
			return err
		}
		if p.Added == 0 {
			continue // an earlier start has already copied this group's records to the quarantine directory
		}
		rc.repairs.QuarantinedFiles.Add(1)
		rc.log.Error("records of the log have been put aside: their stream is unknown", "directory", dir, "records", p.Added)
	}
	return nil
}
