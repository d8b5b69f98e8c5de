package jetstream

import (
	"fmt"
	"sync"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/replica"
	"petiole/storage"
	"petiole/storage/wal"
)

// applier applies committed records to the catalog and the streams, and responds to their
// proposers. Only the applier adds and removes local streams.
type applier struct {
	*resources
	streams *streamSet
	stores  *stores
	factory *streamEnv
	synced  replica.SyncTracker
	live    bool // true once recovery is over and the engine serves clients; set before the engine's goroutines start

	// mu guards the fields below. It is held during a commit, during recovery, and while a stream
	// goes offline or comes back.
	mu      sync.Mutex
	groups  map[storage.GroupID]*Stream
	answers proposal.Answers
	touched []*Stream // the streams that the current commit has changed
	bytes   int64     // bytes that the current commit has applied
	largest int       // size of the current commit's largest record, in bytes
}

// onCommit applies committed records. The log never calls it concurrently.
func (a *applier) onCommit(records []wal.Record) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for len(records) > 0 && !a.life.Failed() {
		records = records[a.applyAndAnswer(records[:min(len(records), answerEvery)]):]
	}
}

// answerEvery is how many records of a large commit are applied before their responses are sent. A
// publisher that has reached its limit of unacknowledged messages can then continue while the rest
// of the commit is applied.
const answerEvery = 512

// applyAndAnswer applies records, sends their responses, and returns how many it has applied. It
// stops early if a record made it open a stream's file. Opening takes milliseconds, and each
// further record may open another file, which would delay the responses.
func (a *applier) applyAndAnswer(records []wal.Record) (applied int) {
	for opened := a.files.Opened(); applied == 0 || applied < len(records) && a.files.Opened() == opened; {
		rest, n := records[applied:], 1
		for n < len(rest) && rest[n].Group == rest[0].Group {
			n++
		}
		if err := a.applyGroup(rest[:n]); err != nil {
			a.life.Fail(err)
			return applied
		}
		applied += n
	}
	last := records[applied-1].LSN
	a.journal.SetApplied(last)
	for _, s := range a.touched {
		s.touched = false
		a.committed(s.replica, last)
	}
	a.answers.Flush() // flush only after the calls of a.committed, so that DurableState includes every acknowledged message
	a.checkpointer.Applied(a.bytes, a.largest)
	clear(a.touched)
	a.touched, a.bytes, a.largest = a.touched[:0], 0, 0
	return applied
}

// applyGroup applies consecutive log records that have the same group ID, which means that they
// belong to one stream or to the catalog. Its error is fatal.
func (a *applier) applyGroup(run []wal.Record) error {
	g := run[0].Group
	if g == storage.MetaGroup {
		for i := range run {
			if err := a.applyMeta(&run[i]); err != nil && !repair.IsDamage(err) {
				return fmt.Errorf("applying record %d: %w", run[i].LSN, err)
			}
		}
		return nil
	}
	s := a.groups[g]
	if s == nil {
		d, refused := a.repairs.Of(g), api.ErrStreamNotFound
		if a.catalog.Replicated(uint64(g)) { // these records were proposed just before the stream was converted to a replicated stream, and are no longer applied
			refused = api.ErrClusterNotAvail
		}
		for i := range run {
			if d != nil {
				d.Backlog.Add(&run[i])
				a.postpone(d, &run[i])
			} else {
				a.answers.Reject(run[i].Tag, refused)
			}
		}
		return nil
	}
	if s.fence != nil {
		for i := range run {
			s.fence.catch(run[i].Tag)
		}
		return nil
	}
	n, err := a.applyStream(s, run)
	if n > 0 && !s.touched { // do this even after an error: the proposers of the n applied records still wait for them to become durable
		s.touched = true
		a.touched = append(a.touched, s)
	}
	if err = a.markUnopened(err); concernsOneStream(err) {
		a.takeOffline(s, err, run[n:])
		return nil
	}
	return err
}

// applyStream applies records to a stream, through its service if it has one. It returns how many
// it applied.
func (a *applier) applyStream(s *Stream, run []wal.Record) (n int, err error) {
	r := s.replica
	r.Lock()
	defer r.Unlock()
	svc := s.activeLocked()
	for i := range run {
		rec := &run[i]
		var res proposal.Result
		if err := applyRecord(r, svc, rec, &a.answers, &res); err != nil {
			return i, fmt.Errorf("applying record %d: %w", rec.LSN, err)
		}
		if a.live && uint32(res.Seq) != rec.Last && (command.Messages(rec.Data) > 0 || res.Kind == command.KindPurge || res.Kind == command.KindCopy || res.Kind == command.KindLoad) {
			a.order.CorrectLast(rec, r.Store.State().Last)
		}
		answerRecord(s, svc, a.tag(rec), &a.answers, &res)
		a.bytes += int64(len(rec.Data))
		a.largest = max(a.largest, len(rec.Data))
	}
	settleRun(r, svc)
	return len(run), nil
}

// tag returns the value that the proposer attached to a record. The value identifies the client or
// caller that waits for the result. tag returns nil during replay.
func (a *applier) tag(r *wal.Record) any {
	if !a.live {
		return nil
	}
	return r.Tag
}

// committed reports the replica's state at lsn as its durable state. If the log is not yet synced
// through lsn, the report is deferred until the next sync.
func (a *applier) committed(r *replica.Replica, lsn storage.LSN) {
	if a.o.SyncInterval <= 0 {
		r.Durable.Set(r.Store.State())
		return
	}
	a.synced.Applied(&r.Durable, lsn, r.Store.State())
	if d := a.order.Durable(); d >= lsn {
		a.synced.Synced(d)
	}
}

// onDurable is called by the log after a sync.
func (a *applier) onDurable(lsn storage.LSN) {
	if a.o.SyncInterval > 0 {
		a.synced.Synced(lsn)
	}
}

// whileOnline reports whether r is still the replica of an online stream. If so, it calls fn while
// no commit is being applied.
func (a *applier) whileOnline(r *replica.Replica, fn func(*Stream)) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.groups[r.Group]
	if s == nil || s.replica != r {
		return false
	}
	fn(s)
	return true
}

// add puts the stream s online. If d is not nil, s replaces that offline stream. Once recovery is
// over, add also starts the stream's service, before any request can see the stream. The caller
// holds mu.
func (a *applier) add(s *Stream, d *repair.Stream) error {
	s.replica.Lock()
	defer s.replica.Unlock()
	if d != nil {
		a.streams.restore(d, s)
		a.repairs.Report(s.replica.ID, d.Cause, d.Since, d.Reports)
	} else {
		a.streams.add(s)
	}
	a.groups[s.replica.Group] = s
	if !a.live || s.dormant.Load() {
		return nil
	}
	return s.leadLocked()
}

// remove takes a stream out of the set of online streams and then calls stop. The caller holds mu.
func (a *applier) remove(s *Stream, stop func()) {
	a.streams.remove(s)
	delete(a.groups, s.replica.Group)
	a.order.ForgetLast(s.replica.Group)
	stop()
	s.replica.Retire()
}

// ownerOf returns the online replica that uses a file, or nil.
func (a *applier) ownerOf(f *filestore.Store) *replica.Replica {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range a.groups {
		if s.replica.File() == f {
			return s.replica
		}
	}
	return nil
}
