// Package ordering puts the commands of all groups in one order. A proposed command comes back as a
// record when it is committed, together with the proposer's tag.
//
//	engine ──Propose──► Log ──► storage/wal ──► OnCommit ──► engine: Tag, Apply
//
// [Local] is the node's own log. A replicated stream proposes through a [Term] instead.
package ordering

import (
	"petiole/storage"
	"petiole/storage/wal"
)

// Proposer is the interface through which a service proposes commands. All methods may be called
// from any goroutine.
type Proposer interface {
	storage.Proposer
	// Commit waits until all earlier proposals have been applied. The caller must not hold a lock
	// that applying needs.
	Commit() error
	// Backlog returns the number of records that are proposed but not applied yet.
	Backlog() uint64
	// Abandoned is closed when proposers should stop waiting for their outcomes.
	Abandoned() <-chan struct{}
}

// Log orders the records of groups. All methods may be called from any goroutine.
type Log interface {
	Proposer
	// KickOrCommit starts committing the pending proposals, like Kick. It may do the commit on the
	// calling goroutine, so the caller must be able to wait for the disk.
	KickOrCommit()
	// ProposeEntry appends a record that was committed elsewhere. It does not wait, and may use the
	// log's reserved space, so that one slow node does not stall the others.
	ProposeEntry(g storage.GroupID, data []byte) error

	// Tag returns the tag with which a committed record was proposed. Call it once per record. It
	// returns nil if there was no tag, or another node proposed the record.
	Tag(r *wal.Record) any

	// Sync waits until everything applied so far is durable. The caller may hold locks that
	// applying needs.
	Sync() error
	// Durable returns the last record that is synced to disk.
	Durable() storage.LSN

	// SetLast sets the last sequence of a group's stream. None of the group's records may be in
	// flight. Each later record carries the stream's last sequence, so the records after a damaged
	// part of the log show which sequences were lost. CorrectLast fixes the count when a record got
	// a different sequence than expected. ForgetLast is for a removed group.
	SetLast(g storage.GroupID, last uint64)
	CorrectLast(r *wal.Record, last uint64)
	ForgetLast(g storage.GroupID)
}
