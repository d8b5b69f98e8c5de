package repair

import (
	"fmt"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/loss"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/spill"
	"petiole/storage"
	"petiole/storage/vfs"
	"petiole/storage/wal"
)

// SpillBacklogs moves the unapplied log records of streams that are quarantined or waiting for disk
// space to files in the streams' directories. The log then need not keep those records.
func (r *Repairs) SpillBacklogs() error {
	for _, d := range r.All() {
		if !d.Quarantined() && !d.Waiting() || d.Holds() == 0 || !d.repairing.TryLock() {
			continue
		}
		if err := r.spillIdle(d); err != nil {
			return fmt.Errorf("spilling the log's records of stream %q: %w", d.Record.Name, err)
		}
	}
	return nil
}

// spillIdle moves an offline stream's unapplied log records to its spill file, unless the stream
// has been repaired meanwhile. It unlocks d.repairing.
func (r *Repairs) spillIdle(d *Stream) error {
	defer d.repairing.Unlock()
	if !d.Quarantined() && !d.Waiting() {
		return nil
	}
	return r.spillBacklog(d)
}

// spillBacklog moves an offline stream's unapplied log records to its spill file, if there is disk
// space. The caller holds d.repairing.
func (r *Repairs) spillBacklog(d *Stream) error {
	if NoRoomForFile(d.Cause) && !d.Quarantined() {
		return nil // do not spill: the stream has no file yet, so the log must keep its creation record, or a start would report the file as lost
	}
	from, upTo, records := d.All()
	err := r.write(d, from, upTo, records)
	if vfs.IsNoSpace(err) || space.Transient(err) { // the log keeps the records meanwhile
		r.o.Log.Debug("an offline stream's log records cannot be spilled yet", "stream", d.ID().String(), "err", err)
		return nil
	}
	if err == nil {
		d.Parked(len(records))
	}
	return err
}

// write copies a stream's log records between the LSNs from and upTo to its spill file, followed by
// the records in the slice after. Where the log may have lost records, it adds a Skip record with
// the number of sequences to skip.
func (r *Repairs) write(d *Stream, from, upTo storage.LSN, after []wal.Record) error {
	w := &backlogWriter{Writer: spill.NewWriter(r.o.Dir.FS, r.o.Dir.Stream(d.Group())), group: d.Group()}
	if from <= upTo {
		err := r.o.Records.Scan(d.Group(), from, upTo, func(l *wal.Lost) {
			w.skip, w.at = w.skip+loss.MaxMessages(l, &d.Record.Config), l.Last
		}, w.add, func(*wal.SegmentSummary) {})
		if err != nil {
			return w.Close(err)
		}
	}
	for i := range after {
		if err := w.add(&after[i]); err != nil {
			return w.Close(err)
		}
	}
	if err := w.leaveOut(); err != nil {
		return w.Close(err)
	}
	return w.Finish()
}

// backlogWriter writes records to a spill file, and adds a Skip record wherever the log has lost
// records between them.
type backlogWriter struct {
	*spill.Writer
	group storage.GroupID
	skip  uint64      // the number of sequences that lost records may have used
	at    storage.LSN // the LSN of the last lost record
}

func (w *backlogWriter) add(rec *wal.Record) error {
	switch kind := command.KindOf(rec.Data); {
	case kind == command.KindSkip:
		w.skip = 0 // the log already has a Skip record for the lost records, so do not add another
	case loss.StoresMessages(kind):
		if err := w.leaveOut(); err != nil {
			return err
		}
	}
	return w.Add(rec)
}

func (w *backlogWriter) leaveOut() error {
	if w.skip == 0 {
		return nil
	}
	c := command.Skip{More: w.skip}
	w.skip = 0
	return w.Add(&wal.Record{LSN: w.at, Group: w.group, Data: c.AppendTo(nil)})
}
