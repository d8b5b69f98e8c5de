package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exports"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/spill"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
	"petiole/storage/wal"
)

// Recover restores the state that is kept outside the stream's store: the backups of export
// positions, and the records that were saved in a spill file while the stream was offline. Call it
// before replaying the log.
func (r *Replica) Recover() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.restorePositions(); err != nil {
		return err
	}
	return r.readSpilled()
}

// Rebuild replays records into a repaired store, up to the point at which the stream went offline.
func (r *Replica) Rebuild(d *repair.Stream, log repair.Log) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.File().With(func(st filestore.Backing) error {
		if m, ok := st.(*msgstore.Store); ok && m.Stale() != nil {
			r.applied = max(r.applied, m.Stale().HighWater.Applied) // an older copy has replaced the file: continue after the last checkpoint that the stream is known to have made
		}
		return nil
	}); err != nil {
		return err
	}
	if d.Create && d.Record.Last > 0 && r.applied == 0 {
		if err := r.Store.Skip(d.Record.Last); err != nil {
			return err
		}
		r.applied = storage.LSN(d.Record.LastAt)
	}
	r.markAllDirty()
	if err := r.restorePositions(); err != nil {
		return err
	}
	if err := exports.DropLaterPositions(r.env.Meta, r.Group, r.Store.Applied()); err != nil && !errors.Is(err, storage.ErrCorrupt) {
		return err
	}
	if err := r.readSpilled(); err != nil {
		return err
	}
	_, upTo, _ := d.Backlog.All()
	if upTo <= r.applied {
		return nil
	}
	return log.Scan(r.Group, r.applied+1, upTo, r.LoseRecordsLocked, r.replay, r.ApplySummaryLocked)
}

// CatchUp applies the records committed while the stream was offline, and registers the lost
// messages. For each record in d.Unanswered it adds the result to results, unless the record was
// moved from the log to a spill file.
func (r *Replica) CatchUp(d *repair.Stream, results map[storage.LSN]stream.Result) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, _, records := d.Backlog.All()
	for i := range records {
		if rec := &records[i]; rec.LSN > r.applied {
			var res stream.Result
			if err := r.replayInto(rec, &res); err != nil {
				return err
			}
			if d.Unanswered[rec.LSN] != nil {
				results[rec.LSN] = res
			}
		}
	}
	doubtful := len(r.unreadable) > 0
	for i := range d.Reports {
		rep := &d.Reports[i]
		doubtful = doubtful || rep.KeysDoubtful || slices.ContainsFunc(rep.LostKeys, func(k string) bool { return strings.HasPrefix(k, prefixConsumer) })
	}
	if doubtful {
		r.recreateConsumers()
	}
	if len(d.Reports) > 0 {
		r.Consumers.Purged() // drop the consumers' references to lost messages
	}
	for _, rep := range d.Reports {
		for _, span := range rep.Lost {
			r.addLost(span, d.Since)
		}
	}
	return nil
}

// recreateConsumers creates consumers that the catalog lists and whose state is lost. The caller
// holds the lock.
func (r *Replica) recreateConsumers() {
	for name, c := range r.env.Catalog.ConsumersOf(uint64(r.Group)) {
		if r.Consumers.Get(name) != nil {
			continue
		}
		r.Consumers.recreate(name, &c.Config, time.Unix(0, c.Created).UTC())
		r.markDirty()
		r.env.Damage.Consumers.Add(1)
		r.env.Log.Error("a consumer's state was damaged; the consumer is recreated from its configuration and delivers all messages again",
			"stream", r.ID.String(), "consumer", name)
	}
}

// QuarantineUnreadable ends recovery. It moves the entries of the store's key-value state that
// cannot be decoded into separate files, and reconciles the consumers with the catalog.
func (r *Replica) QuarantineUnreadable() error {
	if r.Memory {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, kv := range r.unreadable {
		path, err := vfs.FreeName(r.env.Dir.FS, filepath.Join(r.env.Dir.Stream(r.Group), "unreadable."))
		if err != nil {
			return err
		}
		if err := r.env.Dir.Write(path, append(append([]byte(kv.Key), '\n'), kv.Value...)); err != nil {
			return err
		}
		r.env.Damage.QuarantinedFiles.Add(1)
	}
	if len(r.unreadable) > 0 {
		r.unreadable = nil
		r.recreateConsumers()
	}
	if keys := r.Machine.Unreadable(); len(keys) > 0 {
		r.env.Log.Error("parts of a stream's state cannot be read; the stream continues without them", "stream", r.ID.String(), "keys", keys)
	}
	r.Consumers.List()
	return nil
}

// restorePositions replaces lost or outdated export positions with their backups in the meta
// database. The caller holds the lock.
func (r *Replica) restorePositions() error {
	if r.Memory {
		return nil
	}
	err := exports.EachPosition(r.env.Meta, r.Group, r.Store.Applied(), func(name string, value []byte) {
		if key, ok := strings.CutPrefix(name, stream.PrefixOrigin); ok && r.restoreCopyPosition(key, value) {
			return
		}
		p := new(command.Position)
		if p.Decode(value) != nil || !r.Machine.RestorePosition(name, p) {
			return
		}
		r.markDirty()
		r.env.Damage.Positions.Add(1)
		r.env.Log.Error("the position of an export was damaged in the stream's files and has been restored from its copy",
			"stream", r.ID.String(), "export", name, "through", p.Through, "incarnation", p.Incarnation)
	}, func(key string, err error) {
		r.env.Log.Error("the copy of an export's position is damaged; the position in the stream's files is used", "stream", r.ID.String(), "key", key, "err", err)
	})
	if errors.Is(err, storage.ErrCorrupt) { // the meta database is damaged, not this stream
		r.env.Log.Error("the copies of export positions cannot be read", "stream", r.ID.String(), "err", err)
		return nil
	}
	return err
}

// restoreCopyPosition restores the position of a mirror or source in its origin from a backup. It
// reports false if value is not that kind of position.
func (r *Replica) restoreCopyPosition(key string, value []byte) bool {
	var p command.CopyPosition
	if p.Decode(value) != nil {
		return false
	}
	if r.Machine.Copies().RestorePosition(key, p) {
		r.markDirty()
		r.env.Damage.Positions.Add(1)
		r.env.Log.Error("the position of a mirror or source was damaged in the stream's files and has been restored from the meta database",
			"stream", r.ID.String(), "through", p.Through)
	}
	return true
}

// TouchPositions makes the next checkpoint copy all export positions to a new meta database.
func (r *Replica) TouchPositions() {
	r.mu.Lock()
	defer r.mu.Unlock()
	found := false
	r.Machine.Positions(func(string, [16]byte, *command.Position) { found = true })
	for range r.Machine.Copies().Positions() {
		found = true
	}
	if found && !r.Memory {
		r.Machine.Touch()
		r.markDirty()
	}
}

// readSpilled applies the records that were saved in a spill file while the stream was offline. It
// registers the records in unreadable parts of that file as lost. The caller holds the lock.
func (r *Replica) readSpilled() error {
	path := filepath.Join(r.env.Dir.Stream(r.Group), spill.FileName)
	n, damaged := 0, false
	size, err := spill.Scan(path, func(rec *wal.Record, _ uint32) error {
		if rec.LSN <= r.applied {
			return nil
		}
		n++
		return r.replay(&wal.Record{LSN: rec.LSN, Group: r.Group, Last: rec.Last, Data: rec.Data})
	}, func(g spill.Gap) {
		if g.Room == 0 {
			r.env.Log.Warn("the header of a stream's spill file is damaged; no records are lost", "stream", r.ID.String(), "file", path)
			return
		}
		l := wal.Lost{First: max(g.After, r.applied) + 1}
		l.Last = l.First + storage.LSN(g.Room) - 1
		if g.Before > g.After {
			l.Last = min(l.Last, g.Before-1)
		}
		if g.Before != 0 && g.Before <= r.applied+1 || l.Last < l.First || g.Before == 0 && g.After != 0 && g.After <= r.Store.Applied() {
			return // nothing is lost: the checkpoint already contains any records in the unreadable part
		}
		damaged = true
		r.env.Log.Error("some of a stream's spilled records cannot be read", "stream", r.ID.String(), "file", path, "offset", g.Offset, "records_at_most", l.Last-l.First+1)
		r.LoseRecordsLocked(&l)
	})
	if err != nil {
		return fmt.Errorf("applying %s: %w", path, err)
	}
	if size > 0 {
		r.spilled = &spillFile{path, damaged}
	}
	if n > 0 {
		r.env.Log.Info("a stream's spilled records have been applied", "stream", r.ID.String(), "records", n)
	}
	return nil
}

// spillFile is a file of records that were saved while the stream was offline, and have now been
// applied.
type spillFile struct {
	path    string
	damaged bool // part of the file was unreadable
}

// remove deletes the spill file once a checkpoint contains its records. A damaged file is renamed
// instead.
func (p *spillFile) remove(disk vfs.FS) error {
	var err error
	if !p.damaged {
		err = disk.Remove(p.path)
	} else if name, nerr := vfs.FreeName(disk, p.path+".damaged-"); nerr != nil {
		err = nerr
	} else {
		err = disk.Rename(p.path, name)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return disk.SyncDir(filepath.Dir(p.path))
}
