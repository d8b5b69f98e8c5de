package multiraft

import (
	"bytes"

	pb "go.etcd.io/raft/v3/raftpb"

	"petiole/internal/base/varint"
)

// A frame carries messages of any number of groups. Numbers are varints. The transport adds the
// checksum.
//
//	frame    version, the node's condition, message...
//	message  group, type, flags, from, to, term, log term, index, commit, reject hint, context, count, entry...
//	entry    term, type, data
//
// A frame without messages is the node's heartbeat. Three message types are used differently than
// in raft:
//   - MsgSnap only asks the follower to fetch a snapshot.
//   - In MsgHeartbeat, the index is the last entry that all members have, and the hint is the
//     leader's commit index.
//   - In MsgHeartbeatResp, the index is the sender's durable commit index.
const (
	wireVersion = 1
	frameHeader = 2
)

// The flags that describe a node's state in the header of each frame.
const (
	nodeFull = 1 << iota
	nodeSlow
	nodeLeaving
	nodeOverloaded
)

// The flags of a message. A node ignores unknown flags.
const (
	flagReject   = 1 << iota
	flagDamaged  // the sender waits for a snapshot
	flagLost     // the sender asks to be replaced; raft does not see the message
	flagStalled  // the sender's state machine makes no progress
	flagDiverged // the sender is lost because it has committed entries that its leader lacks
	flagExcluded // the leader has found that the receiver has diverged
	flagFull     // the sender lags because it has reached its storage limit
	flagTight    // the sender is near its storage limit
	flagAmple    // a majority has free space, so the leader does not need a full follower to accept entries
)

// message is a decoded Raft message. The fields of pb.Message are pointers, so the struct also
// holds the values that they point to.
type message struct {
	raft   pb.Message
	group  ID
	flags  uint64
	kind   pb.MessageType
	reject bool

	from, to, term, logTerm, index, commit, hint uint64
}

func appendMessage(b []byte, id ID, flags uint64, m *pb.Message) []byte {
	b = appendUints(b, uint64(id), uint64(m.GetType()), flags|bit(m.GetReject(), flagReject),
		m.GetFrom(), m.GetTo(), m.GetTerm(), m.GetLogTerm(),
		m.GetIndex(), m.GetCommit(), m.GetRejectHint())
	b = appendUints(appendBytes(b, m.Context), uint64(len(m.Entries)))
	for _, e := range m.Entries {
		b = appendBytes(appendUints(b, e.GetTerm(), uint64(e.GetType())), e.Data)
	}
	return b
}

// readMessage decodes a message. The result shares no memory with the frame.
func readMessage(d *varint.Reader) *message {
	m := &message{
		group:   ID(d.Uint()),
		kind:    pb.MessageType(d.Uint()),
		flags:   d.Uint(),
		from:    d.Uint(),
		to:      d.Uint(),
		term:    d.Uint(),
		logTerm: d.Uint(),
		index:   d.Uint(),
		commit:  d.Uint(),
		hint:    d.Uint(),
	}
	m.reject = m.flags&flagReject != 0
	r := &m.raft
	r.Type, r.From, r.To = &m.kind, &m.from, &m.to
	r.Term, r.LogTerm = &m.term, &m.logTerm
	r.Index, r.Commit = &m.index, &m.commit
	r.Reject, r.RejectHint = &m.reject, &m.hint
	r.Context = bytes.Clone(d.Bytes())
	for i := range d.Count(3) {
		id := entryID{m.index + 1 + uint64(i), d.Uint()}
		r.Entries = append(r.Entries, newEntry(id, pb.EntryType(d.Uint()), bytes.Clone(d.Bytes())))
	}
	if !m.valid() {
		d.Fail()
	}
	return m
}

// valid reports whether the message is one that another node is allowed to send.
func (m *message) valid() bool {
	if m.term == 0 || m.from == 0 || m.from == m.to {
		return false
	}
	switch m.kind {
	case pb.MsgHeartbeat, pb.MsgHeartbeatResp:
		return len(m.raft.Context) == 0 || len(m.raft.Context) == 8
	case pb.MsgApp, pb.MsgAppResp, pb.MsgSnap, pb.MsgTimeoutNow,
		pb.MsgPreVote, pb.MsgPreVoteResp, pb.MsgVote, pb.MsgVoteResp:
		return true
	}
	return false
}
