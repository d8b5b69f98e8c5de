package jetstream

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/layout"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
	"petiole/storage/wal"
)

// loaders is how many streams are loaded at a time at a start: most of it is
// waiting for the disk.
const loaders = 4

// recovery is an engine that starts, with what it has to know only then.
type recovery struct {
	*Engine
	known    *catalog.Contents // what the meta database has
	newest   storage.LSN       // the last record that anything is known to have been checkpointed at
	end      storage.LSN       // the last one of the log
	replayed int               // records
	// metaLost: records of the meta group may be lost. Then the log may have records of
	// groups that belong to no stream: orphans says from which on.
	metaLost bool
	orphans  map[storage.GroupID]storage.LSN
}

// recover brings the store back to where it was.
func (e *Engine) recover() error {
	return (&recovery{Engine: e, orphans: map[storage.GroupID]storage.LSN{}}).run()
}

// run loads the streams that the meta database knows and replays the log.
func (e *recovery) run() error {
	known, err := e.openMeta()
	if err != nil {
		return err
	}
	if err := e.loadRules(); err != nil {
		return err
	}
	e.loadWritten()
	if err := e.adoptStreams(known); err != nil {
		return err
	}
	o := wal.Options{
		FS: e.o.FS, Dir: e.dir.Log(), SegmentSize: e.o.SegmentSize,
		// What is under way may come on top of the budget.
		MaxPending:   min(64<<20, e.o.WALBudget/8),
		SyncInterval: e.o.SyncInterval, OnCommit: e.onCommit, OnDurable: e.onDurable, Messages: command.Messages,
		OnSpace: e.space.OnLog, KeepFree: space.LowWater, OnTrim: e.saveLogStart, OnFail: e.fail, Log: e.log,
	}
	if err := e.space.With(func() (err error) { e.wal, err = wal.Open(o); return err }); err != nil {
		return err
	}
	if err := e.checkLogStart(); err != nil {
		return err
	}
	e.order = ordering.NewLocal(e.wal)
	if e.o.wrapLog != nil {
		e.order = e.o.wrapLog(e.order)
	}
	e.applyMu.Lock()
	defer e.applyMu.Unlock()
	e.known = known
	for _, step := range []func() error{e.loadStreams, e.replayLog, e.checkLogEnd, e.putAsideRest, e.saveRecovered} {
		if err := step(); err != nil {
			return err
		}
	}
	if e.replayed > 0 || len(known.Records) > 0 {
		e.log.Info("JetStream recovered", "streams", len(e.groups), "replayed_records", e.replayed)
	}
	return nil
}

// loadStreams makes the streams that the meta database knows.
func (e *recovery) loadStreams() error {
	for i := range e.known.Records {
		if r := &e.known.Records[i]; r.Config.Storage == api.MemoryStorage {
			r.UID = newUID()
		}
	}
	e.book.Load(e.known)
	// Where the files are gone but the log has all of it, it begins anew.
	created, err := e.creations(e.known.Records)
	if err != nil {
		return err
	}
	if e.newest, err = e.load(e.known.Records, created); err != nil {
		return err
	}
	if e.known.Adopt {
		e.touchPositions()
	}
	return nil
}

// replayLog applies what the log has and the checkpoints have not.
func (e *recovery) replayLog() error {
	used := uint64(0)
	err := e.wal.ReplayNotes(func(r wal.Record) error {
		e.replayed++
		e.end, used = r.LSN, max(used, uint64(r.Group))
		if err := e.boundReplay(&r); err != nil {
			return err
		}
		return e.replay(&r, e.known.Applied)
	}, e.lostRecords, e.applyNotes)
	if err != nil {
		return fmt.Errorf("replaying the log: %w", err)
	}
	e.book.Used(used)
	return nil
}

// checkLogEnd takes note of what is lost if the log ends before it should.
func (e *recovery) checkLogEnd() error {
	newest := max(e.newest, e.known.Applied)
	if l, short := e.begin.End(e.wal.ID(), e.wal.Written(), newest, e.o.WALBudget); short {
		if err := e.lostRecords(l); err != nil {
			return fmt.Errorf("taking note of what the log has lost: %w", err)
		}
		e.log.Error("the log ends too early: it was lost, or is an older copy. What only the log had is gone",
			"directory", e.dir.Log(), "last_record", e.wal.Written(), "checkpointed", newest)
		if err := e.wal.SkipTo(l.Last + 1); err != nil {
			return err
		}
	}
	e.end = max(e.end, e.wal.Written())
	e.lastLSN.Store(uint64(e.end))
	for _, d := range e.repairs.Offline.All() {
		d.InLog(e.end)
	}
	return nil
}

// putAsideRest puts aside what belongs to no stream, and what no stream can read.
func (e *recovery) putAsideRest() error {
	if err := e.parkOrphans(e.end); err != nil {
		return err
	}
	if err := e.removeLeftovers(e.known); err != nil {
		return err
	}
	e.nextGroup = e.book.NextGroup()
	for _, s := range *e.streams.Load() {
		if s.store.Applied() == 0 {
			s.begins(e.end)
		}
		if err := e.putAside(s); err != nil {
			return err
		}
		if err := s.restAtStart(); err != nil {
			return err
		}
	}
	return nil
}

// saveRecovered has the next start find what this one has.
func (e *recovery) saveRecovered() error {
	e.rulesFrom = min(e.rulesFrom, e.end+1)
	if err := e.saveRules(); err != nil {
		return err
	}
	// If files are missing the next start has to find that, too: what is replayed has
	// to meet what it met this time.
	if e.begin.From == 0 || e.begin.Replaced(e.wal.ID()) {
		if err := e.saveLogStart(e.wal.Oldest()); err != nil && !space.Missing(err) {
			return err
		}
	}
	return nil
}

// replay applies a record that the log has kept; the meta database reflects
// those of the meta group up to metaApplied.
func (e *recovery) replay(r *wal.Record, metaApplied storage.LSN) error {
	if r.Group == storage.MetaGroup {
		if r.LSN > metaApplied {
			return e.applyMeta(r)
		}
		return e.recreate(r)
	}
	s := e.groups[r.Group]
	if d := e.repairs.Of(r.Group); d != nil {
		d.Hold(r.LSN) // it is read again when the stream's files are repaired
		return nil
	}
	if s == nil && e.metaLost {
		e.orphans[r.Group] = storage.Earlier(e.orphans[r.Group], r.LSN)
	}
	if s == nil || s.memory || r.LSN <= s.applied {
		return nil // gone, empty after every start, or checkpointed
	}
	s.mu.Lock()
	err := s.replay(r)
	s.measure()
	s.mu.Unlock()
	if err != nil && isDamage(err) {
		e.takeOffline(s, err, []wal.Record{*r})
		return nil
	}
	return err
}

// load makes the streams of the meta database's records, and returns the newest
// record of the log that any of them is known to have been checkpointed at.
func (e *recovery) load(records []catalog.Record, created map[uint64]bool) (newest storage.LSN, err error) {
	streams := make([]*Stream, len(records))
	errs := make([]error, len(records))
	inParallel(loaders, len(records), func(i int) {
		r := &records[i]
		streams[i], errs[i] = e.loadStream(r, created[r.Group])
	})
	m := make(map[catalog.ID]*Stream, len(records))
	for i, s := range streams {
		if s == nil && isDamage(errs[i]) {
			r := &records[i]
			e.log.Error("a stream's files are damaged or cannot be opened: they are going to be repaired", "stream", r.ID().String(),
				"directory", e.dir.Stream(storage.GroupID(r.Group)), "err", errs[i])
			e.repairs.Offline.Add(&repair.Stream{Record: r, Cause: errs[i], Since: time.Now(), Create: created[r.Group]})
			// It goes on from there once it is repaired; the log must not begin before.
			newest = max(newest, storage.LSN(r.LastAt))
			if floor, err := msgstore.ReadFloor(e.dir.Stream(storage.GroupID(r.Group))); err == nil {
				newest = max(newest, floor.Applied)
			}
			continue
		}
		if s == nil {
			err = errors.Join(err, fmt.Errorf("stream %q: %w", records[i].Name, errs[i]))
			continue
		}
		m[s.id()] = s
		e.groups[s.group] = s
		newest = max(newest, s.store.Applied())
	}
	e.streams.Store(&m)
	return newest, err
}

func (e *recovery) loadStream(r *catalog.Record, created bool) (*Stream, error) {
	store := e.newStore(storage.GroupID(r.Group), r.Config.Storage, created)
	s, err := e.newStream(r, store)
	if err != nil {
		_ = store.Close() // the first error counts
		return nil, err
	}
	s.mu.Lock()
	if err = e.restorePositions(s); err == nil {
		err = e.readParked(s)
	}
	s.mu.Unlock()
	if err == nil && s.holds() != 0 {
		if err = s.checkpoint(); space.Missing(err) {
			err = nil // they are read again next time
		}
	}
	if err != nil {
		_ = store.Close() // the first error counts
		return nil, err
	}
	// What was never checkpointed may have to skip sequences first.
	if store.Applied() > 0 {
		if err := s.restAtStart(); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// putAside keeps what could not be read of a stream's keyed state in a file of
// its own, and creates its consumers anew.
func (e *recovery) putAside(s *Stream) error {
	if s.memory {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, kv := range s.unreadable {
		path, err := vfs.FreeName(e.o.FS, filepath.Join(e.dir.Stream(s.group), "unreadable."))
		if err != nil {
			return err
		}
		if err := e.dir.Write(path, append(append([]byte(kv.Key), '\n'), kv.Value...)); err != nil {
			return err
		}
		e.repairs.Parked.Add(1)
	}
	if len(s.unreadable) > 0 {
		s.unreadable = nil
		s.recreateConsumers()
	}
	if keys := s.m.Unreadable(); len(keys) > 0 {
		e.log.Error("parts of a stream's state cannot be read: the stream goes on without them", "stream", s.id().String(), "keys", keys)
	}
	known := e.book.ConsumersOf(uint64(s.group))
	for name, c := range s.consumers {
		if known[name] == nil && c.m.Durable() {
			s.noteConsumer(name)
		}
	}
	return nil
}

// removeLeftovers removes what deleted streams have left behind, and parks directories
// that nothing tells of.
func (e *recovery) removeLeftovers(known *catalog.Contents) error {
	for _, g := range e.dir.GroupsAside() {
		e.book.Used(uint64(g))
	}
	root := e.dir.Streams()
	for _, g := range known.Deleted {
		if err := filestore.RemoveDir(e.o.FS, filepath.Join(root, catalog.GroupDir(storage.GroupID(g)))); err != nil {
			return err
		}
		if err := e.dropPositions(storage.GroupID(g)); err != nil {
			return err
		}
		e.book.Removed(g)
	}
	dirs, err := os.ReadDir(root)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	for _, d := range dirs {
		if d.Name() == layout.Parked || d.Name() == vfs.LostFound {
			continue
		}
		group := catalog.ParseGroupDir(d.Name())
		e.book.Used(uint64(group))
		if e.book.Knows(uint64(group)) {
			continue
		}
		dir := filepath.Join(root, d.Name())
		if group != 0 && (orphanDelete || layout.NeverUsed(dir)) { // made for a creation that did not come to be
			if err := filestore.RemoveDir(e.o.FS, dir); err != nil {
				return err
			}
			continue
		}
		to, err := e.dir.PutAside(dir)
		if err != nil {
			return err
		}
		e.repairs.Parked.Add(1)
		e.log.Error("a directory of messages has been put aside: the list of streams does not know it. If messages are missing, "+
			"meta.db is an older copy: restore the one that belongs to the directory, and move the directory back",
			"directory", dir, "parked", to)
	}
	return nil
}
