// Package ordering puts the commands of all streams in one order. A proposed command comes back as
// a record when it is committed, together with the tag by which the proposer identifies who waits
// for it.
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
	// Abandoned returns a channel that is closed when proposers should stop waiting for the
	// outcomes of their proposals.
	Abandoned() <-chan struct{}
}

// Log puts the records of all streams, and those that create and delete streams, in one order. All
// methods may be called from any goroutine.
type Log interface {
	Proposer
	// KickOrCommit starts committing the pending proposals, like Kick. It may do the commit on the
	// calling goroutine, so the caller must be able to wait for the disk.
	KickOrCommit()
	// ProposeEntry appends a record that was committed elsewhere. It does not wait, and may use the
	// log's reserved space, so that one slow node does not stall the others.
	ProposeEntry(g storage.GroupID, data []byte) error

	// Sync waits until everything applied so far is durable. The caller may hold locks that
	// applying needs.
	Sync() error
	// Durable returns the LSN of the last record that is synced to disk.
	Durable() storage.LSN

	// SetLast tells the log the last sequence of the stream with the group ID g. None of that
	// stream's records may be in flight. Each later record carries the stream's last sequence, so
	// the records after a damaged part of the log show which sequences were lost. CorrectLast
	// corrects that sequence when a record got a different one than the log expected. ForgetLast
	// forgets the sequence of a removed stream.
	SetLast(g storage.GroupID, last uint64)
	CorrectLast(r *wal.Record, last uint64)
	ForgetLast(g storage.GroupID)
}
