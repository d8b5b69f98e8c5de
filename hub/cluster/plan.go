package cluster

import (
	"slices"

	"petiole/hub/group"
	"petiole/hub/meta"
)

// kind classifies what the engine stores under a stream name.
type kind uint8

const (
	absent     kind = iota
	local           // a stream without a Raft group
	offline         // a local stream under repair or in quarantine
	replicated      // the state machine of a replica
)

// facts holds all inputs of [plan] for one stream name.
type facts struct {
	// From the meta state. me must be set; the others may be nil.
	me        *meta.Node
	stream    *meta.Stream
	tombstone *meta.Tombstone

	// From the engine.
	kind    kind
	uid     [16]byte
	deleted bool // the meta state lists uid as deleted
	drifted bool // the stream's configuration differs from the one in the meta state

	// From the host: the stream's newest log or 0, an older log or 0, and the newest log's status.
	log, older group.ID
	status     group.Status
	started    bool

	led       bool // some node leads the listed group
	sole      bool // the node has a copy, and the stream cannot have another replica
	confirmed bool // the meta state was read after this node's leadership began
}

// action is either one durable step, or a result that needs no step. The node may crash after any
// step.
type action string

const (
	// Results.
	rest     action = "rest"
	pause    action = "pause"    // wait for another node or a repair
	stray    action = "stray"    // the node has a replica that the meta state does not describe
	gone     action = "gone"     // the node should have the only copy, and has none
	diverged action = "diverged" // the replica may have the only copy of acknowledged messages

	// Steps on the store.
	bury          action = "bury"           // remove the copy that the tombstone names, and report the removal
	createLocal   action = "create local"   // create an empty local stream
	createMachine action = "create machine" // create an empty state machine
	replicate     action = "replicate"      // turn the local stream into a replicated state machine
	foundLog      action = "found log"      // create the log of a founding replica
	recoverLog    action = "recover log"    // move the log's entries into the recovered group
	joinLog       action = "join log"       // create an empty log; the replica then fetches a snapshot
	dropOlder     action = "drop older"     // remove the log of an earlier group
	start         action = "start"

	// Steps that send a command to the meta leader.
	adopt   action = "adopt"   // add the local stream to the meta state
	condemn action = "condemn" // request a tombstone for a deleted stream that a backup has brought back
	disown  action = "disown"  // report a copy that the meta state does not want
	replace action = "replace" // request a new replica id
	salvage action = "salvage" // recover the only replica, which is damaged
	rescue  action = "rescue"  // recover one of two replicas, if the other is lost
	resume  action = "resume"  // recover the only replica, which is restored or has no log
	settle  action = "settle"  // report that the local stream exists

	// Steps of a stream's leader.
	refresh   action = "refresh"   // catch up with the meta state
	configure action = "configure" // make the stream's configuration match the meta state
	steer     action = "steer"     // change the group's members to the wanted ones, and report when done
	handOver  action = "hand over"
)

// plan returns the next step towards the meta state. Only bury removes messages.
func plan(f *facts) action {
	s := f.stream
	foreign := f.kind != absent && (s == nil || f.uid != s.UID)
	switch {
	case f.tombstone != nil:
		return bury
	case foreign && f.deleted && (f.kind == replicated || s != nil):
		return condemn // a local stream whose name is unused is adopted instead, as on a single hub
	case foreign:
		return planUnlisted(f)
	case s == nil:
		return rest
	}
	mine := s.On(f.me.Name)
	switch {
	case mine == nil && f.kind == absent:
		return rest
	case mine == nil && s.Group == 0:
		return planUnlisted(f)
	case mine != nil && f.kind == offline:
		return pause
	case s.Group == 0:
		return planLocal(f)
	case f.log > s.Group: // the meta state was recovered from an old copy
		return stray
	case mine == nil:
		return whenLed(f, disown)
	case f.status.Diverged && f.status.Self.Node() == f.me.Number() && (f.log == s.Group || !origin(s, f.me.Name)):
		return diverged // unless an operator has recovered the stream from this copy
	case f.log == s.Group && f.status.Self == mine.ID && mine.ID.Node() == f.me.Number() && !f.status.Lost:
		return planMember(f)
	}
	return planNewReplica(f, mine)
}

func planUnlisted(f *facts) action {
	if f.kind == replicated {
		return stray
	}
	return adopt
}

func planLocal(f *facts) action {
	switch {
	case f.kind == replicated:
		return stray
	case f.kind == absent && f.stream.Settled:
		return gone
	case f.kind == absent:
		return createLocal
	case !f.stream.Settled:
		return settle
	case f.stream.Pending || f.drifted:
		return configure
	}
	return rest
}

// planNewReplica plans for a listed replica that has no intact log on this node.
func planNewReplica(f *facts, mine *meta.Replica) action {
	s := f.stream
	// A replica must be created only once: if it were recreated, it would vote as if it had
	// acknowledged nothing. The host has lost no replica since revision me.Since, so a missing
	// replica from a later revision has never existed.
	unborn := mine.Born > f.me.Since && f.status.Self != mine.ID
	founder := unborn && slices.Contains(s.Founders, mine.ID)
	switch {
	case founder && f.kind == local:
		return replicate
	case founder && f.kind == absent && s.Blank:
		return createMachine
	case founder && f.kind == absent:
		return gone
	case founder && f.log != 0:
		return recoverLog
	case founder:
		return foundLog
	case mine.Leaving:
		return rest
	case !unborn && f.sole && !f.led && (f.status.Restored || !f.status.Lost):
		return resume // like a restored local stream; for a damaged log the operator decides
	case !unborn:
		return whenLed(f, replace)
	case f.kind == absent && f.log == 0:
		return joinLog
	}
	return whenLed(f, joinLog)
}

// whenLed postpones a step that discards a copy until the group has a leader. Until then an
// operator may need the copy for a recovery.
func whenLed(f *facts, a action) action {
	if f.led {
		return a
	}
	return pause
}

// planMember plans for a replica whose log is the one that the meta state lists.
func planMember(f *facts) action {
	s, st := f.stream, f.status
	switch {
	case f.older != 0:
		return dropOlder
	case f.kind == absent && alone(st):
		return gone
	case f.kind == absent:
		return createMachine
	case f.kind == local:
		return replicate
	case !f.started:
		return start
	case st.Damaged && alone(st) && len(s.Replicas) == 1:
		return salvage
	case st.Essential && !alone(st) && st.Leader == 0 && !f.led:
		return rescue
	case !st.Serving:
		return rest
	case s.Pending || f.drifted:
		return configure
	case (!s.Settled || !reached(st, s.Voters())) && !f.confirmed:
		return refresh // an outdated meta state may list replicas that are being removed
	case !s.Settled || !reached(st, s.Voters()):
		return steer
	case !f.me.Accepts():
		return handOver
	}
	return rest
}

// alone reports whether a replica is its group's only voter.
func alone(st group.Status) bool { return slices.Equal(voters(st), []group.ReplicaID{st.Self}) }
