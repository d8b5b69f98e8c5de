package multiraft

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// Raft assumes that a disk keeps what it has synced. This file handles the two results of a disk
// that did not: a node that has forgotten votes and acknowledgements, and a replica whose log has
// diverged from its group's.

const causeBackup = "the store was restored from a backup"

// Synced returns the LSN of the log's last synced record. It decreases only if the disk loses
// records.
func (h *Host) Synced() uint64 { return uint64(h.wal.Durable()) }

// Start describes the log as Open found it.
type Start struct {
	Synced uint64 // the LSN of the last synced record; see [Host.Synced]
	// Blank means that earlier votes and acknowledgements do not count: the log had no replica, or
	// came from a backup.
	Blank bool
}

// Found describes the log as Open found it.
func (h *Host) Found() Start { return h.found }

// MarkAllLost durably marks all replicas as lost, as after a restore from a backup. The replicas
// stop even if it returns an error.
func (h *Host) MarkAllLost(cause string) error {
	groups := h.all()
	var ids []ID
	for _, g := range groups {
		g.drive(func() { g.markRestored(cause) })
		ids = append(ids, g.id)
	}
	return h.edit(func() error {
		for _, g := range groups {
			if err := g.writeDurably(g.writeDueRestartPoint); err != nil {
				return fmt.Errorf("mark the replica of group %d as lost: %w", g.id, err)
			}
		}
		return nil
	}, ids...)
}

// markRestored marks a replica as lost because its node's disk was rolled back.
func (g *Group) markRestored(cause string) {
	if g.store.flags&replicaLost == 0 {
		g.store.flags |= replicaRestored
		g.loseDurably(cause)
	}
}

func (g *Group) writeDueRestartPoint() error {
	if g.retired || !g.restartPointDue {
		return nil
	}
	return g.writeRestartPoint(g.store.restartPoint)
}

// rollbackEvidence describes the mismatch if a leader's heartbeat shows that this replica has lost
// synced entries. Otherwise it returns "".
func (g *Group) rollbackEvidence(m *message) string {
	if m.kind != pb.MsgHeartbeat || m.commit <= g.store.last() {
		return ""
	}
	return fmt.Sprintf("a replica acknowledged entry %d, but its log ends at %d", m.commit, g.store.last())
}

// diverges reports whether a follower's response proves that it has committed entries that this
// leader lacks. An elected leader has all committed entries, unless a voter had lost some.
func (g *Group) diverges(m *message) bool {
	commits := m.kind == pb.MsgHeartbeatResp || m.kind == pb.MsgAppResp && !m.reject
	return commits && g.role == raft.StateLeader && m.term == g.term && m.index > g.last
}

// exclude makes a leader ignore a diverged member from now on. The leader's heartbeats inform the
// member with flagExcluded.
func (g *Group) exclude(m *member, committed uint64) {
	g.log.Error("a follower has committed entries that this leader lacks, and no longer counts; `hub status` says what to do",
		"node", m.id.Node(), "its_commit", committed, "last", g.last)
	m.flags = flagLost | flagDiverged
	g.revision++
}

// contradicts reports whether a leader's message proves that its log differs from this replica's
// committed entries.
func (g *Group) contradicts(m *message) bool {
	switch {
	case m.term < g.term:
		return false
	case m.kind == pb.MsgHeartbeat:
		return m.flags&flagExcluded != 0
	case m.kind != pb.MsgApp && m.kind != pb.MsgSnap || m.index > g.store.hard.commit:
		return false
	}
	conflicts := func(e *pb.Entry) bool { return g.store.conflicts(entryID{e.GetIndex(), e.GetTerm()}) }
	return g.store.conflicts(entryID{m.index, m.logTerm}) || slices.ContainsFunc(m.raft.Entries, conflicts)
}

// conflicts reports whether the store has committed another entry at that index.
func (s *store) conflicts(id entryID) bool {
	switch {
	case id.index > s.hard.commit:
		return false
	case id.index < s.before.index: // the entry is compacted, but terms never decrease, so a higher term than the last compacted entry's is a conflict
		return id.term > s.before.term
	}
	return s.id(id.index) != id
}

// diverge stops a replica that may have the only copy of acknowledged entries.
func (g *Group) diverge() {
	g.store.flags |= replicaLost | replicaDiverged
	g.saveRestartPoint()
	g.lose(causeDiverged)
}

const causeDiverged = "it has committed entries that the leader lacks"

func (g *Group) diverged() bool { return g.store.flags&replicaDiverged != 0 }
