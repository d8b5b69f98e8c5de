package jetstream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"sync"
	"sync/atomic"
	"syscall"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/exports"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/space"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
	"petiole/storage/memstore"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
)

// stores creates, counts and removes the stores of streams.
type stores struct {
	*resources
	writes *writeCounter
	ticks  atomic.Int64 // the coarse clock that measures how long files are idle; the evictor advances it
	drafts drafts
	// beforeInstall is called for each new stream's file before its first sync. Its error is fatal.
	beforeInstall func(draft) error

	mu       sync.Mutex                        // guards the maps
	prepared map[storage.GroupID]storage.Store // stores of streams whose creation is in flight
	deleted  map[uint64]catalog.Files          // files of streams that the saved catalog no longer lists
}

func newStores(res *resources, writes *writeCounter) *stores {
	return &stores{resources: res, writes: writes, prepared: map[storage.GroupID]storage.Store{}, deleted: map[uint64]catalog.Files{}}
}

// open returns the store of the stream with group ID g. Its file opens on first use, and may be
// missing if create is set.
func (st *stores) open(g storage.GroupID, t api.StorageType, create bool) storage.Store {
	if t == api.MemoryStorage {
		return memstore.New()
	}
	return filestore.New(st.fileOptions(g, create))
}

func (st *stores) fileOptions(g storage.GroupID, create bool) filestore.Options {
	o := filestore.Options{
		Dir: st.dir.Stream(g), FS: st.o.FS, Create: create,
		Open: func(dir string, o msgstore.Options) (filestore.Backing, error) {
			o.Compress, o.KeepStamps = st.compressOption(g), st.keepsStamps
			return st.openFile(dir, o)
		},
		Stored:   st.writes.message,
		Now:      st.ticks.Load,
		WithRoom: st.space.With,
		Budget:   st.files,
		Damaged:  st.foundDamage,
	}
	if st.o.capacity > 0 {
		o.Total = &st.space.FileBytes
	}
	return o
}

// openFile opens the files in a stream's directory.
func (st *stores) openFile(dir string, o msgstore.Options) (filestore.Backing, error) {
	o.Log, o.Wrote, o.ForceGC = st.log, st.writes.file, st.o.ForceGC
	o.Strict = st.o.replica
	if o.WALOldest == 0 && !o.AcceptStale { // if WALOldest or AcceptStale is set, the caller has already decided what replay can restore, so leave both alone
		o.WALOldest = st.journal.Oldest()
		if floor, err := msgstore.ReadHighWaterMark(dir); err == nil && floor.Applied > st.journal.Written() {
			o.WALOldest = 0 // the log ends before the file's checkpoint, so the log is new or was restored from a backup, and cannot bring the file up to date
		}
	}
	return st.o.openStore(dir, o)
}

// replicaOptions returns the file options for a replicated stream. They differ from fileOptions
// because the local log has no records for such a stream.
func (st *stores) replicaOptions(g storage.GroupID, create, strict bool) filestore.Options {
	o := st.fileOptions(g, create)
	o.Open = func(dir string, o msgstore.Options) (filestore.Backing, error) {
		o.Log, o.Wrote, o.ForceGC, o.Strict = st.log, st.writes.file, st.o.ForceGC, strict
		o.Compress, o.KeepStamps = st.compressOption(g), st.keepsStamps
		return st.o.openStore(dir, o)
	}
	return o
}

// receive creates the files of the stream with group ID g from a snapshot.
func (st *stores) receive(ctx context.Context, from io.Reader, g storage.GroupID, o msgstore.ReceiveOptions) error {
	o.Log, o.Wrote = st.log, st.writes.file
	_, err := msgstore.Receive(ctx, from, st.dir.Stream(g), o)
	return st.fatal(expendable(err))
}

// expendable makes an error non-fatal if it comes from files that will be discarded anyway. If
// syncing them found the disk full, nothing is lost, so expendable returns a plain ENOSPC in place
// of storage.ErrFailed.
func expendable(err error) error {
	if errors.Is(err, storage.ErrFailed) && vfs.IsNoSpace(err) {
		return fmt.Errorf("%w (%v)", syscall.ENOSPC, err)
	}
	return err
}

// foundDamage queues a report of damage that was found while reading a store. seq is the damaged
// message, or 0 if the damage concerns the whole file.
func (st *stores) foundDamage(f *filestore.Store, seq uint64, err error) {
	if seq != 0 {
		added, full := st.repairs.Found.AddMessage(repair.Message{Store: f, Seq: seq})
		if added {
			st.housekeeping.Wake()
		}
		if !full {
			return
		}
	}
	st.repairs.Found.AddFile(f, err)
	st.housekeeping.Wake()
}

// prepare creates the store of a new stream ahead of time, so that the applier need not touch the
// disk. It syncs nothing, because the creation record in the log makes the stream durable.
func (st *stores) prepare(id accounts.StreamID, g storage.GroupID, t api.StorageType) error {
	if t == api.MemoryStorage {
		return nil
	}
	o := st.fileOptions(g, true)
	o.Draft = true
	f := filestore.New(o)
	if _, err := f.Acquire(); space.IsFull(err) {
		st.discard(g, f)
		return api.ErrInsufficientResources
	} else if err != nil {
		if errors.Is(err, storage.ErrFailed) {
			st.life.Fail(err)
		}
		return api.ErrStreamCreate.With("err", err)
	}
	f.Release()
	st.drafts.add(draft{id, f})
	st.mu.Lock()
	defer st.mu.Unlock()
	st.prepared[g] = f
	return nil
}

// takePrepared returns the store that prepare created for a new stream, and forgets it. It returns
// nil if there is none.
func (st *stores) takePrepared(g storage.GroupID) storage.Store {
	st.mu.Lock()
	defer st.mu.Unlock()
	store := st.prepared[g]
	delete(st.prepared, g)
	return store
}

// closePrepared closes the stores that prepare made for streams whose creation never finished.
func (st *stores) closePrepared() (err error) {
	st.mu.Lock()
	defer st.mu.Unlock()
	for _, store := range st.prepared {
		err = errors.Join(err, store.Close())
	}
	clear(st.prepared)
	return err
}

// discard removes the store of a stream whose creation failed.
func (st *stores) discard(g storage.GroupID, store storage.Store) {
	if err := store.Destroy(); errors.Is(err, storage.ErrFailed) {
		st.life.Fail(err)
	} else if err != nil {
		st.log.Warn("the directory of a stream that could not be created remains until the next start", "group", g, "err", err)
	}
}

// saveCatalog saves the catalog. After that the files of deleted streams may be removed.
func (st *stores) saveCatalog() error {
	gone, err := st.catalog.Save(st.meta, func() error {
		if err := st.drafts.install(st.o.syncsAtOnce(), st.beforeInstall); err != nil {
			st.life.Fail(err)
			return err
		}
		return st.order.Sync()
	})
	st.addDeleted(gone)
	return err
}

func (st *stores) addDeleted(list map[uint64]catalog.Files) {
	st.mu.Lock()
	defer st.mu.Unlock()
	maps.Copy(st.deleted, list)
}

func (st *stores) takeDeleted() map[uint64]catalog.Files {
	st.mu.Lock()
	defer st.mu.Unlock()
	list := st.deleted
	st.deleted = map[uint64]catalog.Files{}
	return list
}

// removeDeleted saves the catalog and removes the files of deleted streams.
func (st *stores) removeDeleted() error {
	if err := st.saveCatalog(); err != nil {
		return err
	}
	for g, s := range st.takeDeleted() {
		var err error
		if s != nil {
			err = s.Destroy()
		} else {
			err = st.open(storage.GroupID(g), api.FileStorage, true).Destroy()
		}
		if errors.Is(err, repair.ErrBusy) {
			st.addDeleted(map[uint64]catalog.Files{g: s})
			continue
		}
		if err == nil {
			err = errors.Join(st.dropPositions(storage.GroupID(g)), st.unmark(storage.GroupID(g)))
		}
		if errors.Is(err, storage.ErrFailed) {
			return err
		}
		if err != nil {
			st.log.Warn("files of a deleted stream remain until the next start", "group", g, "err", err)
		} else {
			st.catalog.Removed(g)
		}
	}
	return nil
}

// dropPositions removes a deleted stream's export history, and the backups of its export positions,
// from the meta database.
func (st *stores) dropPositions(g storage.GroupID) error {
	if err := st.runs.Drop(g); err != nil {
		return err
	}
	return exports.DropPositions(st.meta, g)
}
