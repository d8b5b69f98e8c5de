package multiraft

import (
	pb "go.etcd.io/raft/v3/raftpb"

	"petiole/internal/base/retry"
	"petiole/storage"
	"petiole/storage/wal"
)

// restartPointReserve is the number of bytes in the log's emergency reserve that entries may not
// use. Trimming needs them to write the restartPoint records that let it free segments.
const restartPointReserve = 512 << 10

// writer holds a replica's state for writing to the shared log.
type writer struct {
	unwritten []*pb.Message // raft's requests to append to the log that wait for space in the log
	unsynced  []heldResponses
	refused   int // the size of the last record that the log refused for lack of space
	head      []byte

	lastLSN, syncedLSN, restartLSN storage.LSN

	restartCommit   uint64 // the commit index in the newest restart point
	durableCommit   uint64 // the commit index that is sure to survive a restart
	copied          uint64 // the highest index of any entry that trimming has copied to the log's end
	restartPointDue bool   // a restart point still has to be written
	retired         bool
}

// heldResponses are messages that must not be sent before the record at lsn is synced.
type heldResponses struct {
	lsn       storage.LSN
	responses []*pb.Message
}

// persist writes the entries and the hard state in one of raft's append requests to the log, after
// those of all earlier requests.
func (g *Group) persist(m *pb.Message) {
	// A snapshot replaces the whole log, and comes with the latest hard state. So requests that still
	// wait for space are dropped with their responses. They could need more space than there will ever
	// be, because the log cannot be trimmed before the snapshot is recorded.
	if m.Snapshot != nil && m.Term != nil {
		g.unwritten = nil
	}
	g.unwritten = append(g.unwritten, m)
	if len(g.unwritten) == 1 {
		g.writeQueued()
	}
}

func (g *Group) writeQueued() {
	for len(g.unwritten) > 0 {
		m := g.unwritten[0]
		if g.write(m) != nil {
			g.h.stalled.add(g)
			return
		}
		g.unwritten = drop(g.unwritten, 1)
		if g.lastLSN <= g.syncedLSN {
			g.respond(m.Responses)
		} else if len(m.Responses) > 0 {
			g.unsynced = append(g.unsynced, heldResponses{g.lastLSN, m.Responses})
		}
	}
}

// write appends the records for raft's request m to the log. It removes what it has written from m,
// so that a retry after an error continues with the rest. If only the commit index has changed,
// nothing is written.
func (g *Group) write(m *pb.Message) error {
	s := &g.store
	hard := s.hard
	if m.Term != nil {
		hard = hardState{m.GetTerm(), m.GetVote(), m.GetCommit()}
	}
	if snap := m.Snapshot.GetMetadata(); snap != nil {
		base := entryID{snap.GetIndex(), snap.GetTerm()}
		next := store{base: base, conf: snap.ConfState, floor: min(g.installed, base.index), hard: hard, before: base}
		next.hard.commit = base.index
		if err := g.writeStore(next); err != nil {
			return err
		}
		g.appliable = base.index
		g.confs = nil
		m.Snapshot = nil
		g.setConf(base.index, s.conf)
	}
	for ; len(m.Entries) > 0; m.Entries = m.Entries[1:] {
		e, known := m.Entries[0], hard
		known.commit = min(hard.commit, e.GetIndex()) // record no commit index beyond this entry, because a power cut may lose the next one
		if err := g.writeEntry(kindEntry, known, e); err != nil {
			return err
		}
		s.hard = known
		s.put(slot{entry: e, lsn: g.lastLSN, stamp: g.h.stamp.Add(weight(e))})
	}
	if hard.term != s.hard.term || hard.vote != s.hard.vote {
		next := *s
		next.hard = hard
		return g.writeStore(next)
	}
	s.hard = hard
	return nil
}

func (g *Group) writeEntry(kind uint64, hard hardState, e *pb.Entry) error {
	r := record{
		kind:     kind,
		hard:     hard,
		id:       entryID{e.GetIndex(), e.GetTerm()},
		prevTerm: g.store.id(e.GetIndex() - 1).term,
		entry:    e,
	}
	return g.append(&r, min(restartPointReserve, g.h.o.SegmentSize/2))
}

// writeStore writes the restart point of the store in the argument next to the log, and makes that
// store the replica's current one.
func (g *Group) writeStore(next store) error {
	r := record{
		kind:         kindRestartPoint,
		hard:         next.hard,
		id:           next.id(next.last()),
		restartPoint: next.restartPoint,
	}
	if err := g.append(&r, 0); err != nil {
		return err
	}
	g.store = next
	g.restartLSN = g.lastLSN
	g.restartCommit = next.hard.commit
	g.restartPointDue = next.hard.commit < g.confIndex() // write another restart point later if this one lacks the commit index of the last membership change
	return nil
}

func (g *Group) writeRestartPoint(p restartPoint) error {
	next := g.store
	next.restartPoint = p
	return g.writeStore(next)
}

// saveRestartPoint writes the replica's current restart point to the log. If the log has no space,
// the write is repeated later.
func (g *Group) saveRestartPoint() {
	if !g.retired && g.writeRestartPoint(g.store.restartPoint) != nil {
		g.restartPointDue = true
	}
}

func (g *Group) append(r *record, keep int64) error {
	r.group, r.self = g.id, g.self
	return g.h.checksum.count(r, func() error {
		g.head = r.appendHead(g.head[:0])
		size := len(g.head) + len(r.entry.GetData())
		lsn, err := g.h.wal.TryAppend(g.number, g, keep, g.head, r.entry.GetData())
		if err != nil {
			g.refused = size
			return err
		}
		g.lastLSN = lsn
		g.h.unsynced.Add(int64(size))
		g.h.appended.Store(true)
		return nil
	})
}

// onSync sends the messages that waited for the records to be synced.
func (h *Host) onSync(records []wal.Record) {
	size := 0
	for i, r := range records {
		size += len(r.Data)
		if g := r.Tag.(*Group); i == 0 || r.Group != records[i-1].Group {
			g.drive(func() { g.synced(records[len(records)-1].LSN) })
		}
	}
	h.unsynced.Add(-int64(size))
	h.flush()
}

func (g *Group) synced(lsn storage.LSN) {
	g.syncedLSN, g.acknowledged = lsn, true
	if g.restartLSN <= lsn {
		g.durableCommit = max(g.durableCommit, g.restartCommit)
	}
	n := 0
	for ; n < len(g.unsynced) && g.unsynced[n].lsn <= lsn; n++ {
		g.respond(g.unsynced[n].responses)
	}
	g.unsynced = drop(g.unsynced, n)
}

// growLoop enlarges the log when it has refused records for lack of space, and then writes those
// records again.
func (h *Host) growLoop() {
	for h.stalled.await(h.ctx) {
		size := 0
		for _, g := range h.stalled.take(nil) {
			g.drive(func() {
				g.writeQueued()
				if len(g.unwritten) > 0 {
					size = max(size, g.refused)
				}
			})
		}
		h.flush()
		if size > 0 && h.wal.Grow(size) != nil {
			retry.Sleep(h.ctx, tickInterval)
		}
	}
}
