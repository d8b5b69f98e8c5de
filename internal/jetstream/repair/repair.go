// Package repair brings streams with damaged files back online, and tracks which streams are
// offline and why:
//
//	online ──damage──► files repaired ──► log replayed ──► online again
//	                      │ impossible
//	                      ▼
//	                 quarantined: files stay, log records are spilled beside them
//
// A repair discards the stream's state in memory and rebuilds it from the files and the log, as a
// restart does. So no step ever has to be undone. The engine does the rebuilding.
package repair

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/layout"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/spill"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/wal"
)

// Streams is the interface through which repairs use the engine's streams.
type Streams interface {
	// StillOffline reports whether a stream is still offline. It waits while a stream is being
	// taken offline or brought online.
	StillOffline(*Stream) bool
	// Rebuild restores a stream from its files, its spill file and the log, and brings it online.
	Rebuild(*Stream) error
	// Announce publishes an advisory in the stream's account.
	Announce(accounts.StreamID, *api.StreamDamagedAdvisory)
}

// Log is the interface through which repairs use the log.
type Log interface {
	Oldest() storage.LSN  // returns the LSN of the oldest record, or 0 if the log is not open yet
	Written() storage.LSN // returns the LSN of the last record
	// Hold calls fn with the oldest LSN, and blocks trimming until fn returns.
	Hold(fn func(oldest storage.LSN))
	// Scan reads the log between the LSNs from and upTo. It calls fn for each record with the group
	// ID g, the callback lost for each gap, and the callback note for each segment summary.
	Scan(g storage.GroupID, from, upTo storage.LSN, lost func(*wal.Lost), fn func(*wal.Record) error, note func(*wal.SegmentSummary)) error
}

// Options configure Repairs. All fields are required except Salvage. The functions must not block.
type Options struct {
	Dir     layout.Dir
	Log     *slog.Logger
	Space   *space.Space
	Streams Streams
	Records Log
	// Long is the file size, in bytes, at which a repair takes too long for other streams to wait
	// for it.
	Long    int64
	Salvage func(dir string) (msgstore.RepairReport, error) // if set, tests use it in place of the function that salvages a stream's damaged files

	Ending          context.Context // done when the engine is closing
	Stopping        func() bool     // reports whether the engine is closing or has failed
	Spawn           func(func()) bool
	Fail            func(error)
	WakeHousekeeper func()
	Checkpoint      func() // wakes the checkpointer
}

// Repairs runs and tracks the repairs of one engine.
type Repairs struct {
	Offline
	Counters
	Found Found
	o     Options
}

// New returns a Repairs with no offline streams.
func New(o Options) *Repairs { return &Repairs{o: o} }

// attempts limits how often a stream's files are salvaged in one repair. They are salvaged again
// whenever rebuilding the stream finds more damage.
const attempts = 3

// firstRepairs is the longest that the server's start waits for repairs. Most repairs finish within
// that time, and then clients never see the stream offline.
const firstRepairs = 3 * time.Second

// Start starts repairing the streams that recovery has found damaged, and waits up to firstRepairs.
func (r *Repairs) Start() {
	var wg sync.WaitGroup
	for _, d := range r.All() {
		wg.Add(1)
		if !r.o.Spawn(func() {
			defer wg.Done()
			r.Repair(d)
		}) {
			wg.Done()
		}
	}
	ended := make(chan struct{})
	go func() {
		wg.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(firstRepairs):
	}
}

// Repair brings a stream back online, or quarantines it. If the disk is full, the repair is retried
// later.
func (r *Repairs) Repair(d *Stream) {
	d.repairing.Lock()
	defer func() {
		d.repairing.Unlock()
		if d.Deleted() {
			r.o.WakeHousekeeper() // the housekeeper may now remove the files
		}
	}()
	ctx, end := context.WithCancel(r.o.Ending)
	defer end()
	d.end.Store(&end)
	if !r.o.Streams.StillOffline(d) {
		return // the stream has been deleted, or another attempt has already repaired it
	}
	d.waiting.Store(nil)
	freed := r.o.Space.Freed.Load()
	err := r.try(ctx, d)
	switch decide(err, r.stopping(d)) {
	case failed:
		r.o.Fail(fmt.Errorf("repairing stream %q: %w", d.Record.Name, err))
	case lacksRoom:
		r.wait(d, err, freed)
	case impossible:
		r.quarantine(d, err)
	}
}

// stopping reports whether the repair is no longer needed.
func (r *Repairs) stopping(d *Stream) bool { return r.o.Stopping() || d.Deleted() }

func (r *Repairs) try(ctx context.Context, d *Stream) error {
	if d.Served != nil { // keep all log records: if only an older state of the file is intact, replay must start from there
		r.o.Records.Hold(d.Hold)
	}
	if long, err := r.TakesLong(d.Group()); err == nil && long {
		// Move the stream's records to its spill file, so that the shared log can be trimmed during
		// the repair.
		err := r.spillBacklog(d)
		r.o.Checkpoint()
		if err != nil {
			return fmt.Errorf("%w: spilling the log's records: %w", storage.ErrFailed, err)
		}
	}
	if err := r.repairOpen(ctx, d); err != nil {
		return err
	}
	return r.restore(ctx, d, r.o.Streams.Rebuild)
}

// restore salvages a stream's closed files and calls rebuild. It repeats both if rebuild finds more
// damage.
func (r *Repairs) restore(ctx context.Context, d *Stream, rebuild func(*Stream) error) error {
	err := d.Cause
	if undamaged(err) {
		d.whole = true
	}
	for range attempts {
		if r.stopping(d) {
			return nil
		}
		d.last = err
		if !d.whole {
			if err = r.salvage(ctx, d); err != nil {
				return err
			}
			d.whole = true
		}
		if err = rebuild(d); err == nil || !IsDamage(err) || space.NoAddresses(err) {
			return err
		}
		d.whole = false
	}
	return err
}

// repairOpen repairs the file of a stream that was online, before the file is closed, because the
// open store knows things that the damaged file no longer has. Then it closes the file. If this
// kind of repair is not possible, the method restore salvages the closed file.
func (r *Repairs) repairOpen(ctx context.Context, d *Stream) error {
	if d.Served == nil {
		return nil
	}
	served := d.Served
	d.Served = nil
	return served(func(old storage.Store) (err error) {
		if f, ok := old.(*filestore.Store); ok && r.canRepairOpen(f, d.Cause) {
			var rep msgstore.RepairReport
			err = f.Peek(func(t filestore.Maintainable) (err error) {
				rep, err = t.Repair(ctx, nil)
				return err
			})
			switch {
			case err == nil && rep.File != "":
				d.Reports, d.whole = append(d.Reports, rep), true
			case errors.Is(err, storage.ErrFailed) || space.IsFull(err):
			case ctx.Err() != nil:
			case err != nil:
				r.o.Log.Warn("an open file could not be repaired", "stream", d.ID().String(), "err", err)
				err = nil
			}
		}
		_ = old.Close() // ignore the error: the log has everything that the store had in memory
		return err
	})
}

func (r *Repairs) canRepairOpen(f *filestore.Store, cause error) bool {
	return f.IsOpen() && r.o.Salvage == nil && !errors.Is(cause, msgstore.ErrStale) && !NoRoomForFile(cause) && !errors.Is(cause, ErrUnopened)
}

// Online reports whether a file can be repaired while its stream keeps serving, and whether the
// file is so large that the repair will take long.
func (r *Repairs) Online(g storage.GroupID, f *filestore.Store, cause error) (can, long bool) {
	if r.o.Stopping() || !r.canRepairOpen(f, cause) {
		return false, false
	}
	long, err := r.TakesLong(g)
	return err == nil, long
}

// TakesLong reports whether the repair of a stream's file takes long.
func (r *Repairs) TakesLong(g storage.GroupID) (bool, error) {
	fi, err := os.Stat(r.o.Dir.StoreFile(g))
	return err == nil && fi.Size() >= r.o.Long, err
}

// SalvageFile salvages the closed files in a stream's directory. It stops if ctx ends.
func (r *Repairs) SalvageFile(ctx context.Context, dir string) (msgstore.RepairReport, error) {
	return r.salvageFile(ctx, dir, false, nil)
}

func (r *Repairs) salvageFile(ctx context.Context, dir string, replicated bool, donors []msgstore.Donor) (msgstore.RepairReport, error) {
	if r.o.Salvage != nil {
		return r.o.Salvage(dir)
	}
	o := msgstore.SalvageOptions{Context: ctx, Log: r.o.Log, LogFrom: r.o.Records.Oldest(), Donors: donors}
	if floor, err := msgstore.ReadHighWaterMark(dir); replicated || err == nil && floor.Applied > r.o.Records.Written() {
		o.LogFrom = 0 // replaying the local log cannot restore anything: the stream is replicated, or the log is new or was restored from a backup
	}
	return msgstore.Salvage(dir, o)
}

// salvage rebuilds a valid store from the intact parts of a stream's files.
func (r *Repairs) salvage(ctx context.Context, d *Stream) error {
	if stale := (*msgstore.StaleError)(nil); errors.As(d.last, &stale) && !d.Accept {
		return r.accept(d, stale)
	}
	dir, path := r.o.Dir.Stream(d.Group()), r.o.Dir.StoreFile(d.Group())
	rep, err := r.salvageFile(ctx, dir, d.Record.Replicated, d.Donors)
	if err == nil {
		d.Reports = append(d.Reports, rep)
		return nil
	}
	if !errors.Is(err, storage.ErrCorrupt) && !errors.Is(err, fs.ErrNotExist) {
		return err // give up on an I/O error, because the file itself may be intact
	}
	// Nothing can be salvaged. The stream continues empty, after its last known sequence.
	fresh := msgstore.RepairReport{File: path, KeysDoubtful: true, Damage: []string{err.Error()}}
	if _, serr := os.Stat(path); serr == nil {
		if fresh.Quarantined, err = r.quarantineFile(path); err != nil {
			return err
		}
	}
	if err := r.o.Dir.FS.MkdirAll(dir); err != nil {
		return err
	}
	d.Create = true
	if last := d.Record.Last; last > 0 && d.Record.First <= last {
		fresh.Lost = []storage.Span{{First: max(d.Record.First, 1), Last: last}}
	}
	d.Reports = append(d.Reports, fresh)
	return nil
}

// accept handles a file that is intact but older than expected, by letting the stream continue with
// it. If the file turns out to belong to another stream, accept quarantines the file, and the
// stream continues without one.
func (r *Repairs) accept(d *Stream, stale *msgstore.StaleError) (err error) {
	d.Accept = true
	rep := msgstore.RepairReport{File: stale.File, KeysDoubtful: true, Damage: []string{stale.Error()}}
	if stale.Lost.First <= stale.Lost.Last {
		rep.Lost = []storage.Span{stale.Lost}
	}
	if stale.Foreign {
		if rep.Quarantined, err = r.quarantineFile(stale.File); err != nil {
			return err
		}
	}
	d.Reports = append(d.Reports, rep)
	return nil
}

func (r *Repairs) quarantineFile(path string) (string, error) {
	to, err := r.o.Dir.PutAside(path)
	if err == nil {
		r.QuarantinedFiles.Add(1)
	}
	return to, err
}

// wait schedules the retry of a repair that has found the disk full.
func (r *Repairs) wait(d *Stream, err error, freed uint64) {
	free, ferr := r.o.Dir.FS.Free(r.o.Dir.Root)
	if ferr != nil {
		free = 0
	}
	d.waiting.Store(waitFor(err, time.Now(), free, freed))
	if !d.logged {
		d.logged = true
		if space.NoAddresses(err) { // the error names the remedy
			r.o.Log.Error("a stream is offline until its files can be mapped into memory", "stream", d.ID().String(), "err", err)
		} else {
			r.o.Log.Error("a stream is offline until there is room to repair or open its files; free disk space", "stream", d.ID().String(), "err", err)
		}
	}
	r.o.WakeHousekeeper() // meanwhile the housekeeper moves the stream's log records to its spill file, if there is space
	r.o.Space.Try()
}

// Retry restarts the waiting repairs for which there may be disk space now.
func (r *Repairs) Retry() {
	for _, d := range r.All() {
		w := d.waiting.Load()
		if w == nil {
			continue
		}
		free, err := r.o.Dir.FS.Free(r.o.Dir.Root)
		if err != nil {
			free = -1
		}
		if w.over(time.Now(), free, r.o.Space.Freed.Load()) {
			r.o.Spawn(func() { r.Repair(d) })
		} else {
			r.o.Space.Try()
		}
	}
}

// quarantine leaves a stream offline, without further repair attempts.
func (r *Repairs) quarantine(d *Stream, err error) {
	d.quarantined.Store(&err)
	r.Quarantines.Add(1)
	r.o.Log.Error("a stream is quarantined: its files cannot be repaired. They stay as they are, with the log's records beside them in "+spill.FileName+
		". Stop the server and try `storage salvage`, restore the directory from a backup, or delete the stream. Other streams are not affected",
		"stream", d.ID().String(), "directory", r.o.Dir.Stream(d.Group()), "err", err)
	r.o.Streams.Announce(d.ID(), &api.StreamDamagedAdvisory{Stream: d.Record.Name, Reason: err.Error(), Quarantined: true})
	r.o.WakeHousekeeper() // the housekeeper moves the stream's log records to its spill file
}

// Report counts a successful repair, writes it to the server's log output, and publishes an
// advisory.
func (r *Repairs) Report(id accounts.StreamID, cause error, since time.Time, reports []msgstore.RepairReport) {
	if undamaged(cause) && len(reports) == 0 {
		r.o.Log.Info("a stream's files have been opened: it serves again", "stream", id.String(), "took", time.Since(since))
		return
	}
	adv := advisory(id.Name, cause, reports)
	r.Repairs.Add(1)
	r.LostMsgs.Add(adv.LostMsgs)
	r.o.Log.Error("a damaged stream has been repaired and serves. Lost messages are gaps, sequences have not changed. Check the disk. "+
		"The damaged file is kept: remove it when you no longer need it",
		"stream", id.String(), "lost_messages", adv.LostMsgs, "lost", adv.Lost, "lost_keys", adv.LostKeys, "parked", adv.Parked, "took", time.Since(since))
	r.o.Streams.Announce(id, adv)
}

// advisory summarizes the repair reports of a stream.
func advisory(stream string, cause error, reports []msgstore.RepairReport) *api.StreamDamagedAdvisory {
	adv := &api.StreamDamagedAdvisory{Stream: stream, Reason: cause.Error()}
	for i := range reports {
		rep := &reports[i]
		adv.LostMsgs += rep.LostMsgs()
		for _, span := range rep.Lost {
			adv.Lost = append(adv.Lost, api.SeqSpan{First: span.First, Last: span.Last})
		}
		adv.LostKeys = append(adv.LostKeys, rep.LostKeys...)
		if rep.Quarantined != "" {
			adv.Parked = append(adv.Parked, rep.Quarantined)
		}
	}
	return adv
}
