package jetstream

import (
	"fmt"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/repair"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
	"petiole/storage/wal"
)

// StillOffline implements [repair.Streams].
func (rp *repairer) StillOffline(d *repair.Stream) bool { return rp.applier.isOffline(d) }

// Announce implements [repair.Streams].
func (rp *repairer) Announce(id accounts.StreamID, adv *api.StreamDamagedAdvisory) {
	if rp.applier.live {
		rp.accounts.Get(id.Account).Announce(api.AdvisoryStreamDamaged, api.AdvisoryStreamDamagedSubject+"."+id.Name, adv)
	}
}

// Rebuild implements [repair.Streams].
func (rp *repairer) Rebuild(d *repair.Stream) error {
	s, err := rp.reopen(d)
	if err != nil {
		return err
	}
	r, serves := s.replica, false
	err = r.Rebuild(d, rp.journal)
	if err == nil {
		err = rp.settleOffline(s)
	}
	if err == nil {
		serves, err = rp.applier.bringOnline(d, s)
	}
	if err != nil {
		_ = r.Close() // keep the first error
		return err
	}
	if serves {
		rp.life.Run(func() error { // after a checkpoint the log need not keep the stream's records
			if err := rp.contain(r, r.Checkpoint()); err != nil {
				return fmt.Errorf("checkpoint of the repaired stream %q: %w", s.Name(), err)
			}
			return nil
		})
	}
	return nil
}

// reopen restores an offline stream from its repaired files.
func (rp *repairer) reopen(d *repair.Stream) (*Stream, error) {
	rec, at := d.Record, storage.LSN(0)
	if d.Create && rec.Last == 0 { // no checkpoint: replay starts from the first configuration
		made, lsn, err := rp.creationOf(d.Group())
		if err != nil {
			return nil, err
		}
		if made != nil {
			rec, at = made, lsn
		}
	}
	o := rp.stores.fileOptions(d.Group(), d.Create)
	o.Accept = d.Accept
	store := filestore.New(o)
	s, err := rp.factory.newStream(rec, store)
	if err != nil {
		_ = store.Close() // keep the first error
		return nil, err
	}
	s.replica.Begin(at)
	return s, nil
}

// creationOf finds the log record that created a stream. It returns nil if that record has been
// trimmed from the log.
func (rp *repairer) creationOf(g storage.GroupID) (rec *catalog.Record, at storage.LSN, err error) {
	err = rp.journal.Scan(storage.MetaGroup, 1, rp.journal.Written(), func(*wal.Lost) {}, func(r *wal.Record) error {
		made, err := createdBy(r)
		if made != nil && storage.GroupID(made.Group) == g {
			rec, at = made, r.LSN
			return err
		}
		return nil
	}, func(*wal.SegmentSummary) {})
	return rec, at, err
}
