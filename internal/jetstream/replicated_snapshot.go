package jetstream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/replication"
)

// Ship implements [replication.Machine].
func (r *Replicated) Ship(ctx context.Context, conn io.ReadWriter) (uint64, error) {
	s, err := r.healthy()
	if err != nil {
		return 0, err
	}
	if err := r.env.save(s.replica); err != nil {
		return 0, err
	}
	config, err := json.Marshal(s.replica.Config())
	if err != nil {
		return 0, err
	}
	var index storage.LSN
	err = s.replica.File().With(func(b filestore.Backing) (err error) {
		file, ok := b.(filestore.Maintainable)
		if !ok {
			return errors.ErrUnsupported
		}
		index, err = file.Ship(ctx, conn, config)
		return err
	})
	return uint64(index), err
}

// snapshot holds the files received from another replica. They are in a new directory, named by a
// new local group ID. The catalog says which directory is the stream's current one, so installing
// the snapshot takes one catalog transaction and no rename.
type snapshot struct {
	r       *Replicated
	g       *generation
	settled atomic.Bool // the snapshot has been installed or discarded
}

// Receive implements [replication.Machine].
func (r *Replicated) Receive(ctx context.Context, conn io.ReadWriter) (replication.Snapshot, error) {
	if err := r.outdated.Load(); err != nil { // refuse the snapshot: this version is too old to apply later entries as the other replicas do
		return nil, *err
	}
	base := &snapshotBase{r: r, g: r.current.Load()}
	defer base.close()
	claim := r.env.space.Claim(r.env.fileLength(base.g))
	defer claim.Release()
	group, err := r.env.catalog.Scratch(r.env.meta)
	if space.IsFull(err) && r.env.space.Lend() {
		group, err = r.env.catalog.Scratch(r.env.meta)
	}
	if err != nil {
		return nil, fmt.Errorf("receiving stream %q: %w", r.id, err)
	}
	spec := r.Spec()
	rec := spec.record()
	rec.Group, rec.Replicated = uint64(group), true
	snap := &snapshot{r: r, g: &generation{record: rec}}
	o := msgstore.ReceiveOptions{Responses: conn, Base: base}
	defer r.receiving.Store(nil)
	o.Room = func(written, more int64) error {
		r.receiving.Store(&receiveProgress{written, written + more})
		return r.env.reserve(claim, base.g, written, more)
	}
	current := *rec // this replica may have missed updates, so the sender's configuration decides on compression
	o.Settings = func(config []byte) {
		var cfg api.StreamConfig
		if json.Unmarshal(config, &cfg) == nil {
			current.Config = cfg
		}
	}
	o.Compress = func() bool { return r.env.mayCompress(&current) }
	if err = r.env.stores.receive(ctx, conn, group, o); err == nil {
		snap.g = r.open(rec, false)
		err = snap.g.err()
	}
	if err == nil {
		err = r.env.fatal(expendable(replica.Erasable{Replica: snap.g.stream.replica}.Repeat()))
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("receiving stream %q: %w", r.id, err), snap.Discard())
	}
	rec.Config = snap.g.stream.Config()
	return snap, nil
}

// receiveProgress counts the bytes of a snapshot's file.
type receiveProgress struct{ done, total int64 }

// Received implements [replication.Sizer].
func (r *Replicated) Received() (done, total int64) {
	if p := r.receiving.Load(); p != nil {
		return p.done, p.total
	}
	return 0, 0
}

// Size implements [replication.Sizer]. It returns the bytes that count against the node's limit.
func (r *Replicated) Size() int64 {
	if s := r.Stream(); s != nil {
		return int64(s.State().Bytes)
	}
	return 0
}

// reserve renews a snapshot's reservation. If the disk is full, a small snapshot gets the space of the
// free pages in the old file, which it is about to replace.
func (env *replicatedEnv) reserve(claim *space.Reservation, old *generation, written, more int64) error {
	err := claim.Renew(written, more)
	if err == nil || old.err() != nil || written+more > env.fileLength(old)/4 {
		return err
	}
	fits := func() bool { return claim.Renew(written, more) == nil }
	if w, _ := old.stream.replica.Waste(); w.FreePages+w.Unfreed < more+space.MinBallast/4 {
		return err
	}
	released := old.stream.replica.File().With(func(b filestore.Backing) error {
		if m, ok := b.(filestore.Maintainable); ok {
			return m.Release(fits)
		}
		return nil
	})
	return errors.Join(env.fatal(released), claim.Renew(written, more))
}

// fileLength returns the length in bytes of the message file in g, or 0.
func (env *replicatedEnv) fileLength(g *generation) int64 {
	fi, err := os.Stat(env.dir.StoreFile(storage.GroupID(g.record.Group)))
	if err != nil {
		return 0
	}
	return fi.Size()
}

func (s *snapshot) Index() uint64 { return uint64(s.g.stream.replica.Store.Applied()) }

func (s *snapshot) Install() error {
	r := s.r
	defer r.env.names.lock(r.id)()
	if r.member.removed.Load() || s.settled.Swap(true) {
		return errors.Join(errRetired, s.Discard())
	}
	old := r.current.Load()
	damage := old.err()
	r.retire(old)
	s.keepOldFile(old)
	r.env.catalog.Replace(old.record.Group, old.files(), s.g.record)
	if err := r.env.saveCatalog(); err != nil { // stop the replica: after a failed save, a restart may find either the old or the new files
		r.fail(s.g, fmt.Errorf("installing a copy of stream %q: %w", r.id, err))
	}
	r.activate(s.g)
	if damage != nil && s.g.err() == nil {
		r.env.repairs.Repairs.Add(1)
		r.env.log.Info("a damaged replica has been replaced with a copy from another node", "stream", r.id.String())
	}
	return s.g.err()
}

// keepOldFile keeps the old message file if the snapshot has lost more messages to damage. The
// snapshot then comes from a salvaged replica, and the old file may have the last copy of those messages.
func (s *snapshot) keepOldFile(old *generation) {
	var before uint64
	if old.stream != nil {
		if old.stream.State().Last == 0 {
			return
		}
		before, _ = old.stream.Damaged()
	}
	if lost, _ := s.g.stream.Damaged(); lost <= before {
		return
	}
	env := s.r.env
	name, err := msgstore.Keep(env.dir.Stream(storage.GroupID(old.record.Group)), env.dir.Stream(storage.GroupID(s.g.record.Group)))
	switch {
	case err == nil:
		env.log.Warn("a replica is replaced with a copy that has lost messages to damage. The old file is kept: remove it when you no longer need it",
			"stream", s.r.id.String(), "parked", name)
	case !errors.Is(err, os.ErrNotExist):
		env.log.Error("a replica is replaced with a copy that has lost messages to damage, and the old file cannot be kept", "stream", s.r.id.String(), "err", err)
	}
}

func (s *snapshot) Discard() error {
	if s.settled.Swap(true) {
		return nil
	}
	return s.r.env.discard(s.g)
}

// discard removes received snapshot files that were never installed.
func (env *replicatedEnv) discard(g *generation) error {
	if g.stream != nil {
		g.stream.replica.Retire()
		_ = g.stream.replica.Close() // the contents are discarded
	}
	err := filestore.RemoveDir(env.o.FS, env.dir.Stream(storage.GroupID(g.record.Group)))
	if err == nil {
		env.catalog.Removed(g.record.Group)
		env.housekeeping.Wake() // the housekeeper saves the catalog; otherwise each failed snapshot would leave a deleted-directory entry in it
		err = env.unmark(storage.GroupID(g.record.Group))
	}
	return env.fatal(expendable(err))
}
