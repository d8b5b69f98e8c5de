// Package ordering puts the commands of all groups in one order. Whoever hands one in gets it
// back when it is committed, as a record with the tag that it was handed in with.
//
//	engine ──Propose──► Log ──► storage/wal ──► OnCommit ──► engine: Tag, Apply
//
// [Local] is the node's own log. A replicated stream proposes through a [Term] instead.
package ordering

import (
	"petiole/storage"
	"petiole/storage/wal"
)

// Proposer is a service's way into a log. All methods may be called from any goroutine.
type Proposer interface {
	storage.Proposer
	// Commit returns when everything handed in before has been applied. It must not be
	// called under locks that applying takes.
	Commit() error
	// Backlog returns how many records have been handed in and not been applied.
	Backlog() uint64
	// Abandoned is closed when proposers should stop waiting for their outcomes.
	Abandoned() <-chan struct{}
}

// Log orders the records of groups. All methods may be called from any goroutine.
type Log interface {
	Proposer
	// KickOrCommit is Kick for a goroutine that may wait for the disk.
	KickOrCommit()
	// ProposeEntry hands in a record that others have committed. It neither waits nor is
	// refused while the reserve lasts: what holds up one node is not to hold up others.
	ProposeEntry(g storage.GroupID, data []byte) error

	// Tag returns what a record that comes back was handed in with on this node, once; nil
	// if with nothing, or on another node.
	Tag(r *wal.Record) any

	// Sync returns when a power cut cannot take anything that has been applied. It may be
	// called under locks that applying takes.
	Sync() error
	// Durable returns the last record that a power cut cannot take.
	Durable() storage.LSN

	// SetLast says what the last sequence of a group's stream is while none of its records
	// is under way. Each record carries that from then on, so that what lies behind damage
	// to the log tells which sequences it took. CorrectLast is for a record that has come
	// to another sequence than expected, ForgetLast for a group that ends.
	SetLast(g storage.GroupID, last uint64)
	CorrectLast(r *wal.Record, last uint64)
	ForgetLast(g storage.GroupID)
}
