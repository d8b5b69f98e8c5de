package ordering

import (
	"time"

	"petiole/storage"
	"petiole/storage/wal"
)

// Local is the Log of a single node, and wraps the write-ahead log. A proposer attaches a tag to
// each record, to identify who waits for the result.
type Local struct{ log *wal.Log }

var _ Log = (*Local)(nil)

// Deferred is the tag of a record that no client waits for. Propose and ProposeLazy of [Local] let its commit
// wait for Delay, or until Kick or Commit is called. Apply receives Tag, which may be nil.
type Deferred struct {
	Delay time.Duration
	Tag   any
}

// NewLocal returns the Log of a node whose records are in l.
func NewLocal(l *wal.Log) *Local { return &Local{log: l} }

// Propose implements storage.Proposer.
func (o *Local) Propose(g storage.GroupID, tag any, parts ...[]byte) error {
	if d, ok := tag.(*Deferred); ok {
		_, err := o.log.AppendDeferred(d.Delay, g, d.Tag, parts...)
		return err
	}
	_, err := o.log.Append(g, tag, parts...)
	return err
}

// ProposeUrgent implements storage.Proposer.
func (o *Local) ProposeUrgent(g storage.GroupID, tag any, parts ...[]byte) error {
	_, err := o.log.AppendUrgent(g, tag, parts...)
	return err
}

// ProposeLazy implements storage.Proposer.
func (o *Local) ProposeLazy(g storage.GroupID, tag any, parts ...[]byte) error {
	if d, ok := tag.(*Deferred); ok {
		_, err := o.log.AppendLazyDeferred(d.Delay, g, d.Tag, parts...)
		return err
	}
	_, err := o.log.AppendLazy(g, tag, parts...)
	return err
}

// ProposeEntry implements Log.
func (o *Local) ProposeEntry(g storage.GroupID, data []byte) error {
	_, err := o.log.AppendEntry(g, nil, data)
	return err
}

// Kick implements storage.Proposer.
func (o *Local) Kick() { o.log.Kick() }

// KickOrCommit implements Log.
func (o *Local) KickOrCommit() { o.log.KickOrCommit() }

// Commit implements Log.
func (o *Local) Commit() error { return o.log.Commit() }

// Backlog implements Log.
func (o *Local) Backlog() uint64 { return o.log.Unapplied() }

// Sync implements Log.
func (o *Local) Sync() error { return o.log.SyncWritten() }

// Durable implements Log.
func (o *Local) Durable() storage.LSN { return o.log.Durable() }

// SetLast implements Log.
func (o *Local) SetLast(g storage.GroupID, last uint64) { o.log.SetLast(g, last) }

// CorrectLast implements Log.
func (o *Local) CorrectLast(r *wal.Record, last uint64) { o.log.CorrectLast(r, last) }

// ForgetLast implements Log.
func (o *Local) ForgetLast(g storage.GroupID) { o.log.ForgetLast(g) }

// Abandoned implements Proposer. It returns nil, because the local log reports the outcome of every
// proposal.
func (o *Local) Abandoned() <-chan struct{} { return nil }
