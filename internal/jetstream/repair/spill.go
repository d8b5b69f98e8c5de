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

// ParkBacklogs parks the records of streams that are quarantined, or wait for room, after which
// the log need not keep them.
func (r *Repairs) ParkBacklogs() error {
	for _, d := range r.All() {
		if !d.Quarantined() && !d.Waiting() || d.Holds() == 0 || !d.repairing.TryLock() {
			continue
		}
		if err := r.spillIdle(d); err != nil {
			return fmt.Errorf("parking the log's records of stream %q: %w", d.Record.Name, err)
		}
	}
	return nil
}

// spillIdle parks the backlog of a stream, if it is not repaired meanwhile, and ends its
// repairing.
func (r *Repairs) spillIdle(d *Stream) error {
	defer d.repairing.Unlock()
	if !d.Quarantined() && !d.Waiting() {
		return nil
	}
	return r.spillBacklog(d)
}

// spillBacklog parks the records of a stream, if there is room. The caller holds d.repairing.
func (r *Repairs) spillBacklog(d *Stream) error {
	if NoRoomForFile(d.Cause) && !d.Quarantined() {
		return nil // without its creation in the log, a start would report the file as lost
	}
	from, upTo, records := d.All()
	err := r.write(d, from, upTo, records)
	if vfs.IsNoSpace(err) || space.Transient(err) { // the log keeps them meanwhile
		r.o.Log.Debug("the log's records of a stream out of service are not parked yet", "stream", d.ID().String(), "err", err)
		return nil
	}
	if err == nil {
		d.Parked(len(records))
	}
	return err
}

// write parks the records that the log has of a stream from one position through another, and
// those that follow. Where the log may have lost some, a Skip says how many sequences are to be
// left out.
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

// backlogWriter parks records, and what the log has lost between them.
type backlogWriter struct {
	*spill.Writer
	group storage.GroupID
	skip  uint64      // sequences that lost records may have had
	at    storage.LSN // the last of those
}

func (w *backlogWriter) add(rec *wal.Record) error {
	switch kind := command.KindOf(rec.Data); {
	case kind == command.KindSkip:
		w.skip = 0 // it knows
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
