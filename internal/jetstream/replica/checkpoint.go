package replica

import (
	"errors"
	"fmt"
	"strings"
	"syscall"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/checkpointer"
	"petiole/internal/jetstream/exports"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// frozenSet describes the changes that a checkpoint is writing.
type frozenSet struct {
	from, through storage.LSN  // range of log records that the checkpoint covers; from is 0 if no checkpoint is in progress
	positions     []storage.KV // the export positions that the checkpoint writes
}

// markDirty requests a checkpoint for a change that no record made. The caller holds the lock.
func (r *Replica) markDirty() {
	if r.dirtyFrom == 0 && !r.Memory {
		r.dirtyFrom = r.applied + 1
	}
}

// markAllDirty makes the next checkpoint write the stream's whole key-value state, because a
// repaired file may lack any of its keys. The caller holds the lock.
func (r *Replica) markAllDirty() {
	r.markDirty()
	r.Machine.Touch()
	r.erasures.Touch()
	r.lost.Touch()
	r.accountDirty = r.ID.Account != accounts.Global
	r.Consumers.touch()
	if r.Sessions != nil {
		r.Sessions.Touch()
	}
}

// Sync waits until all applied records are durable.
func (r *Replica) Sync() error {
	if r.Memory || r.Replicated { // nothing to wait for: a memory stream has no log, and a replicated log applies only synced entries
		return nil
	}
	return r.env.SyncLog()
}

// Checkpoint writes all applied changes to the store. It does not block the applying of new
// records.
func (r *Replica) Checkpoint() error {
	if r.Memory {
		return nil
	}
	r.fileMu.Lock()
	defer r.fileMu.Unlock()
	set, pinned, err := r.freeze()
	if pinned != nil {
		defer pinned.Release()
	}
	if err != nil {
		return fmt.Errorf("checkpoint of stream %q: %w", r.ID.Name, err)
	}
	if set.from == 0 {
		return nil
	}
	// Sync the log first. If the checkpoint got ahead of the log, a power cut would make the log
	// reuse LSNs that the checkpoint already covers. A replicated log needs no sync, because it
	// applies only synced entries.
	if !r.Replicated {
		err = r.env.SyncLog()
	}
	if err == nil && len(set.positions) > 0 {
		err = exports.CopyPositions(r.env.Meta, r.Group, set.through, r.Store.Applied(), set.positions)
	}
	if err == nil {
		err = r.Store.Checkpoint()
	}
	if err != nil {
		return fmt.Errorf("checkpoint of stream %q: %w", r.ID.Name, err)
	}
	if covered := r.endCheckpoint(); covered != nil {
		return covered.remove(r.env.Dir.FS)
	}
	return nil
}

// freeze returns the set of changes that a checkpoint has to write. If the previous checkpoint
// failed, freeze returns that checkpoint's set again. Otherwise it takes the current changes. If
// pinned is not nil, the caller must release it.
func (r *Replica) freeze() (set frozenSet, pinned *filestore.Store, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.destroyed || r.torn || r.missing.Missing() > 0 { // do not checkpoint: that would hide the failed or lost records from the next start
		return set, nil, nil
	}
	if r.frozen.from != 0 || r.dirtyFrom == 0 {
		return r.frozen, nil, nil
	}
	pinned = r.File()
	if pinned != nil {
		if _, err := pinned.Acquire(); err != nil {
			return set, nil, err
		}
	}
	kvs, undo := r.changes()
	if !r.Store.Freeze(r.applied, kvs) {
		undo()
		return set, pinned, errors.New("the previous set of changes is still frozen")
	}
	r.Machine.Saved()
	r.Consumers.saved()
	if r.Sessions != nil {
		r.Sessions.Saved()
	}
	r.lost.Saved()
	r.erasures.Saved()
	r.frozen = frozenSet{from: r.dirtyFrom, through: r.applied, positions: positionsOf(kvs)}
	r.dirtyFrom, r.accountDirty = 0, false
	return r.frozen, pinned, nil
}

// changes returns the entries of the store's key-value state that the next checkpoint must write.
// The caller holds the lock, and calls undo if the checkpoint does not start.
func (r *Replica) changes() (_ []storage.KV, undo func()) {
	kvs := r.erasures.Changes(r.Consumers.sweep.changes(append(r.Machine.Changes(), r.lost.Changes(r.Store.State().First)...)))
	if r.accountDirty {
		kvs = append(kvs, storage.KV{Key: catalog.KeyAccount, Value: []byte(r.ID.Account)})
	}
	if r.identity != nil {
		kvs = withIdentity(kvs, r.identity)
	}
	if r.Sessions != nil {
		kvs = r.Sessions.Changes(kvs)
	}
	return r.Consumers.changes(kvs)
}

// endCheckpoint records that the running checkpoint has finished. If the checkpoint covers records
// that were saved in a file while the stream was offline, endCheckpoint returns that file, which is
// now obsolete. Otherwise it returns nil.
func (r *Replica) endCheckpoint() (covered *spillFile) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.frozen = frozenSet{}
	r.measure()
	covered, r.spilled = r.spilled, nil
	return covered
}

// positionsOf returns the entries of kvs that hold the position of an edge's export, or the
// position of a mirror or source in its origin.
func positionsOf(kvs []storage.KV) (list []storage.KV) {
	for _, kv := range kvs {
		if strings.HasPrefix(kv.Key, stream.PrefixPos) || strings.HasPrefix(kv.Key, stream.PrefixOrigin) {
			list = append(list, kv)
		}
	}
	return list
}

// Holds returns the first record that the local log must keep for the stream, or 0.
func (r *Replica) Holds() storage.LSN {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.Memory || r.Replicated || r.destroyed:
		return 0
	case r.frozen.from != 0:
		return storage.Earlier(r.frozen.from, r.Repair.Holds())
	}
	return storage.Earlier(r.dirtyFrom, r.Repair.Holds())
}

// Unsaved reports whether a checkpoint has anything to write.
func (r *Replica) Unsaved() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.Memory && !r.destroyed && (r.dirtyFrom != 0 || r.frozen.from != 0)
}

// Table returns the size of the changes that await a checkpoint.
func (r *Replica) Table() *checkpointer.Table { return &r.table }

// Fits returns an error if the next checkpoint would run out of space. Such a checkpoint should not
// be tried: before failing, it would use up the space that another checkpoint needs in order to
// free more.
func (r *Replica) Fits() error {
	f, ok := r.Store.(*filestore.Store)
	table := r.Store.TableBytes()
	if !ok || table < space.MinBallast {
		return nil
	}
	need := table + table/4 + space.MinBallast
	if r.env.Capacity > 0 {
		if err := f.With(func(st filestore.Backing) error {
			if m, ok := st.(*msgstore.Store); ok {
				if room, err := m.Room(); err == nil && room < need {
					return fmt.Errorf("checkpoint of stream %q: %w: its file can grow by only %d bytes", r.ID.Name, storage.ErrNoAddressSpace, max(room, 0))
				}
			}
			return nil
		}); space.NoAddresses(err) {
			return err
		}
	}
	free, err := r.env.Dir.FS.Free(r.env.Dir.Root)
	if err != nil || free >= need {
		return nil // let the checkpoint try
	}
	_ = f.With(func(st filestore.Backing) error {
		if m, ok := st.(*msgstore.Store); ok {
			if w, err := m.Waste(); err == nil {
				free += w.Free
				if excess, err := m.Displaced(need, w.FreePages); err == nil && excess == 0 { // once compressed, it fits into the free pages
					need = 0
				}
			}
		}
		return nil
	})
	if free >= need {
		return nil
	}
	return fmt.Errorf("checkpoint of stream %q: %w: it needs about %d bytes, and %d are free", r.ID.Name, syscall.ENOSPC, need, free)
}

// RecordBounds copies the stream's first and last sequence to the catalog, so that they are known
// even if the stream's files get lost.
func (r *Replica) RecordBounds() {
	st := r.Store.State()
	r.mu.Lock()
	at, clean := uint64(r.applied), r.dirtyFrom == 0 && r.frozen.from == 0
	r.mu.Unlock()
	old, ok := r.env.Catalog.Record(uint64(r.Group))
	if r.Memory || !ok || !clean || old.First == st.First && old.Last == st.Last && old.LastAt == at {
		return
	}
	rec := *old
	rec.First, rec.Last, rec.LastAt = st.First, st.Last, at
	r.env.Catalog.Put(&rec, 0)
}
