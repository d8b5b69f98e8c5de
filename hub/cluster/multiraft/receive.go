package multiraft

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"petiole/internal/base/varint"
)

// smallFrame is the largest size of a frame, in bytes, whose entries [Host.Idle] syncs. For a
// larger frame the sync is started as soon as it is received.
const smallFrame = 4 << 10

// Receive handles a frame from another node, and does not retain it. On the Entries lane it blocks
// while the log has too much to sync. The caller must call [Host.Idle] when that lane has no more
// frames buffered.
func (h *Host) Receive(from NodeID, lane Lane, frame []byte) {
	if lane == Entries && h.unsynced.Load() > h.o.Budget/4 {
		if err := h.wal.Commit(); err != nil {
			return
		}
	}
	if h.ctx.Err() != nil {
		return
	}
	p := h.peers.get(from)
	if !h.dispatch(p, lane, frame) && !p.garbled.Swap(true) {
		h.o.Log.Warn("dropped a Raft frame that cannot be read; check that the nodes run neighbouring versions", "node", from)
	}
	if lane == Entries && len(frame) <= smallFrame {
		h.peers.flush()
	} else {
		h.flush()
	}
}

// Idle tells the host that a connection for log entries has no more frames buffered. If only a
// single entry waits, Idle syncs it on the caller's goroutine, which saves a goroutine switch. So
// Idle may block on the disk.
func (h *Host) Idle() {
	if h.appended.Swap(false) {
		h.wal.KickOrCommit()
	}
}

// dispatch hands a frame's messages to their groups, and reports whether all were well-formed.
func (h *Host) dispatch(p *peer, lane Lane, frame []byte) bool {
	if len(frame) < frameHeader || frame[0] != wireVersion {
		return false
	}
	if lane == Control { // take the node's state only from the Control lane, because frames on the Entries lane may be delayed
		p.condition.Store(uint32(frame[1]))
	}
	p.silence.Store(0)
	for d := varint.NewReader(frame[frameHeader:]); d.Len() > 0; {
		m := readMessage(&d)
		if d.Failed() || ReplicaID(m.from).Node() != p.node {
			return false
		}
		if g := h.Group(m.group); g != nil {
			var rollback string
			g.drive(func() { rollback = g.receive(m) })
			if rollback != "" && h.o.OnRollback != nil {
				h.o.OnRollback(rollback)
			}
		} else {
			h.keepEarly(m)
		}
		p.silence.Store(0) // count each message as a sign of life, because a long frame delays the node's next heartbeat
	}
	return true
}

// earlyVote is a vote request that arrived before its replica started. The replicas of a new group
// start at slightly different times, and answering the request late saves the candidate a retry.
type earlyVote struct {
	m    *message
	tick int64
}

func (h *Host) keepEarly(m *message) {
	if m.kind == pb.MsgPreVote || m.kind == pb.MsgVote {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.early[m.group] = earlyVote{m, h.now.Load()}
	}
}

func (h *Host) takeEarly(id ID) *message {
	h.mu.Lock()
	defer h.mu.Unlock()
	m := h.early[id].m
	delete(h.early, id)
	return m
}

// receive handles a Raft message. If the message proves that this node's disk has gone back to an
// older state, receive returns a description of the evidence.
func (g *Group) receive(m *message) (rollback string) {
	switch {
	case ReplicaID(m.to) != g.self:
	case g.lost != "":
		if m.kind == pb.MsgHeartbeat && !g.restartPointDue {
			response := &pb.Message{Type: pb.MsgHeartbeatResp.Enum(), From: &m.to, To: &m.from, Term: &m.term}
			g.send(response)
		}
	case g.raft == nil:
		g.h.keepEarly(m)
	case !g.observe(m):
	case g.contradicts(m):
		g.diverge()
	default:
		rollback = g.rollbackEvidence(m)
		if rollback != "" {
			g.markRestored(rollback)
		} else {
			g.step(m)
		}
	}
	return rollback
}

// step passes a message to raft, after the checks that its type needs.
func (g *Group) step(m *message) {
	switch m.kind {
	case pb.MsgHeartbeat:
		g.everywhere, g.released = m.index, max(g.commit, m.commit)
	case pb.MsgApp:
		// A replica at its storage limit accepts entries only if the leader needs this replica for
		// a majority, for example to commit a purge.
		if (g.congested() || m.flags&flagAmple != 0 && g.full()) && slices.ContainsFunc(m.raft.Entries, hasCommands) {
			return // drop the entries; the leader sends them again after each heartbeat
		}
	case pb.MsgAppResp:
		g.acknowledged = !m.reject
	case pb.MsgSnap:
		if m.index > g.commit {
			g.fetch(m.index)
			return
		}
		m.raft.Snapshot = raftSnapshot(entryID{m.index, m.logTerm}, nil) // this replica is already past the snapshot, so raft only responds with its commit index
	case pb.MsgVoteResp:
		// Handle this vote response only after the pending writes are synced. The other nodes'
		// votes alone can elect a candidate. If the candidate led before its own term was synced,
		// it could lead in that term again after a restart, with different entries.
		g.persist(&pb.Message{Responses: []*pb.Message{&m.raft}})
		return
	case pb.MsgPreVote:
		g.stepPreVote(m)
		return
	}
	_ = g.raft.Step(&m.raft) // the error is ignored: Step fails only for a response from a replica that is no longer a member
}

// congested reports whether the disk or the state machine lags too much for the replica to accept
// more entries.
func (g *Group) congested() bool {
	return len(g.unwritten) > maxInflight || g.store.weight(g.applied, g.appliable) > g.h.o.Budget/4
}
