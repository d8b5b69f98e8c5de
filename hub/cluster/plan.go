package cluster

import (
	"slices"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/internal/jetstream/command"
)

// kind classifies what the engine stores under a stream name.
type kind uint8

const (
	absent     kind = iota
	local           // an unreplicated stream, which has no Raft group
	offline         // an unreplicated stream that is being repaired or is quarantined
	replicated      // the state machine of a replica
)

// facts holds all inputs of [plan] for one stream name.
type facts struct {
	// These facts come from the meta state. The field me is this node's entry in that state, and
	// must be set. The other fields may be nil.
	me        *meta.Node
	stream    *meta.Stream
	tombstone *meta.Tombstone

	// These facts come from the JetStream engine.
	kind    kind
	uid     [16]byte
	deleted bool // the meta state lists the stream with this UID as deleted
	drifted bool // the stream's configuration differs from the one in the meta state

	// These facts concern moves between clusters.
	move      *meta.Move // may be nil
	arriving  bool       // this node is to copy the stream from another cluster
	elsewhere bool       // the stream of this node's copy belongs to another cluster
	halt      command.MoveState
	applied   uint64 // the log index of an undamaged state machine

	// These facts come from the node's Raft groups. log is the group ID of the stream's newest Raft
	// log on this node, and older is that of an older log; each is 0 if there is no such log. The
	// status is that of the newest log.
	log, older multiraft.ID
	status     multiraft.Status
	started    bool

	led       bool // some node leads the Raft group that the meta state lists for the stream
	onlyCopy  bool // this node has a copy of the stream, and no other replica of the stream can exist
	confirmed bool // this node has caught up with the meta state since it became the stream's leader
}

// action is what [plan] decides for a stream: either one durable step, or a reason why no step is
// taken. The node may crash after any step. The values appear in the debug log.
type action string

const (
	// These actions take no step. They say why there is nothing to do.
	nothingToDo     action = "rest"
	pause           action = "pause"    // wait for another node or a repair
	unlistedReplica action = "stray"    // the node has a replica that the meta state does not describe
	keptCopy        action = "kept"     // the stream has moved to another cluster, and this copy may have other messages
	strayHalt       action = "halted"   // the stream is halted for a move that the meta state does not know
	copyMissing     action = "gone"     // the node should have the only copy, and has none
	diverged        action = "diverged" // the replica's log contradicts its leader's; it is kept, because it may have the only copy of acknowledged messages

	// These steps change the node's own store.
	removeCopy    action = "bury"           // remove this node's copy of the stream, as the meta state orders with a tombstone, and report the removal
	createLocal   action = "create local"   // create an empty local stream
	createMachine action = "create machine" // create an empty state machine
	createCopy    action = "create copy"    // create an empty state machine for an arriving stream
	replicate     action = "replicate"      // turn the local stream into a replicated state machine
	createLog     action = "found log"      // create the Raft log for one of a new group's first replicas
	recoverLog    action = "recover log"    // move the log's entries into the recovered group
	joinLog       action = "join log"       // create an empty log; the replica then fetches a snapshot
	dropOlder     action = "drop older"     // remove the Raft log of a group that the stream had before a recovery
	start         action = "start"

	// Steps that send a command to the meta leader.
	adopt            action = "adopt"   // add the local stream to the meta state
	requestRemoval   action = "condemn" // ask the meta leader to order the removal of a deleted stream that a backup has brought back
	reportUnassigned action = "disown"  // report to the meta leader that this node has a copy that the meta state does not assign to it
	replace          action = "replace" // request a new id for this node's replica, so that it can rejoin its group
	salvage          action = "salvage" // rebuild a stream's only copy from what is readable in its damaged store
	recoverSurvivor  action = "rescue"  // restart a group of two replicas from this one, if the other is lost
	recoverRestored  action = "resume"  // restart a group from its only replica, which was restored from a backup or has no Raft log
	reportCreated    action = "settle"  // report that the unreplicated stream has been created on this node

	// Steps of a stream's leader.
	lift          action = "lift"      // end the halt of a stream that this cluster has taken
	catchUpMeta   action = "refresh"   // catch up with the meta state
	configure     action = "configure" // make the stream's configuration match the meta state
	changeMembers action = "steer"     // change the Raft group's members to the replicas that the meta state lists, and report when that is done
	handOver      action = "hand over"
)

// plan returns the next step that brings this node's copy of a stream closer to the meta state. Of
// all steps, only removeCopy removes messages.
func plan(f *facts) action {
	s := f.stream
	foreign := f.kind != absent && (s == nil || f.uid != s.UID)
	switch {
	case f.tombstone != nil:
		return removeCopy
	case f.arriving && f.kind == absent:
		return createCopy
	case f.arriving:
		return nothingToDo
	case f.elsewhere:
		return keptCopy
	case foreign && f.deleted && (f.kind == replicated || s != nil):
		return requestRemoval // ask the meta leader to order the removal of the deleted stream; but an unreplicated stream whose name is free is kept, as on a single hub
	case foreign:
		return planUnlisted(f)
	case s == nil:
		return nothingToDo
	}
	mine := s.On(f.me.Name)
	switch {
	case mine == nil && f.kind == absent:
		return nothingToDo
	case mine == nil && s.Group == 0:
		return planUnlisted(f)
	case mine != nil && f.kind == offline:
		return pause
	case s.Group == 0:
		return planLocal(f)
	case f.log > s.Group: // this node's Raft group is newer than the one that the meta state lists, because the meta state was recovered from an old copy
		return unlistedReplica
	case mine == nil:
		return whenLed(f, reportUnassigned)
	case f.status.Diverged && f.status.Self.Node() == f.me.Number() && (f.log == s.Group || !isOrigin(s, f.me.Name)):
		return diverged // keep the diverged replica stopped, unless an operator has recovered the stream from it
	case f.log == s.Group && f.status.Self == mine.ID && mine.ID.Node() == f.me.Number() && !f.status.Lost:
		return planMember(f)
	}
	return planNewReplica(f, mine)
}

func planUnlisted(f *facts) action {
	if f.kind == replicated {
		return unlistedReplica
	}
	return adopt
}

func planLocal(f *facts) action {
	switch {
	case f.kind == replicated:
		return unlistedReplica
	case f.kind == absent && f.stream.Settled:
		return copyMissing
	case f.kind == absent:
		return createLocal
	case !f.stream.Settled:
		return reportCreated
	case f.stream.Pending || f.drifted:
		return configure
	}
	return nothingToDo
}

// planNewReplica returns the next step for a replica that the meta state lists on this node, but
// that has no intact Raft log here.
func planNewReplica(f *facts, mine *meta.Replica) action {
	s := f.stream
	// A replica must be created only once: if it were recreated, it would vote as if it had
	// acknowledged nothing. This node has lost no replica since the meta state's revision me.Since.
	// So a missing replica that was assigned after that revision has never existed, and is safe to
	// create.
	neverCreated := mine.Born > f.me.Since && f.status.Self != mine.ID
	founder := neverCreated && slices.Contains(s.Founders, mine.ID)
	switch {
	case founder && s.FoundedAt != 0 && (f.log != 0 || f.applied != s.FoundedAt || f.halt.Index != s.FoundedAt):
		return whenLed(f, replace) // the copy is not the one that was given, so it joins as a new replica
	case founder && f.kind == local:
		return replicate
	case founder && f.kind == absent && s.Blank:
		return createMachine
	case founder && f.kind == absent:
		return copyMissing
	case founder && f.log != 0:
		return recoverLog
	case founder:
		return createLog
	case mine.Leaving:
		return nothingToDo
	case !neverCreated && f.onlyCopy && !f.led && (f.status.Restored || !f.status.Lost):
		return recoverRestored // continue from the only copy, as an unreplicated stream does after a restore; if the Raft log is damaged, the operator must decide instead
	case !neverCreated:
		return whenLed(f, replace)
	case f.kind == absent && f.log == 0:
		return joinLog
	}
	return whenLed(f, joinLog)
}

// whenLed postpones a step that discards this node's copy of a stream until the stream's Raft group
// has a leader. Until then an operator may need the copy for a recovery.
func whenLed(f *facts, a action) action {
	if f.led {
		return a
	}
	return pause
}

// planMember returns the next step for a replica whose Raft log belongs to the group that the meta
// state lists.
func planMember(f *facts) action {
	s, st := f.stream, f.status
	switch {
	case f.older != 0:
		return dropOlder
	case f.kind == absent && alone(st):
		return copyMissing
	case f.kind == absent:
		return createMachine
	case f.kind == local:
		return replicate
	case !f.started:
		return start
	case st.Damaged && alone(st) && (len(s.Replicas) == 1 || st.Essential):
		return salvage
	case st.Essential && !alone(st) && st.Leader == 0 && !f.led:
		return recoverSurvivor
	case !st.Serving:
		return nothingToDo
	case f.halt.Halted() && f.halt.Number <= s.Moves:
		return lift
	case f.halt.Halted() && !f.move.Running() && !f.confirmed:
		return catchUpMeta
	case f.halt.Halted() && !f.move.Running():
		return strayHalt
	case s.Pending || f.drifted:
		return configure
	case (!s.Settled || !hasVoters(st, s.Voters())) && !f.confirmed:
		return catchUpMeta // catch up first, because an outdated meta state may list replicas that are being removed
	case !s.Settled || !hasVoters(st, s.Voters()):
		return changeMembers
	case !f.me.Accepts():
		return handOver
	}
	return nothingToDo
}

// alone reports whether a replica is its group's only voter.
func alone(st multiraft.Status) bool { return slices.Equal(voters(st), []multiraft.ReplicaID{st.Self}) }
