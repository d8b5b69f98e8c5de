package jetstream

import (
	"errors"
	"fmt"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/wal"
)

// loadReplicas restores the replicated streams. They are loaded after the replay of the local log,
// which has no records for them. A replica that is damaged or does not open waits for a snapshot.
func (rc *recovery) loadReplicas() error {
	var records []*catalog.Record
	for i := range rc.known.Records {
		rec, ok := rc.catalog.Record(rc.known.Records[i].Group)
		switch {
		case !ok || !rec.Replicated:
		case rc.applier.superseded(rec.ID(), storage.GroupID(rec.Group), &wal.Record{LSN: rc.end}):
			rc.catalog.Remove(rec.Group, nil, 0, 0) // a later stream has the same name, so this replica was removed but the removal was not saved
		default:
			records = append(records, rec)
		}
	}
	errs := make([]error, len(records))
	inParallel(loaders, len(records), func(i int) {
		r := rc.replicated.newReplicated(records[i])
		g := r.open(records[i], false)
		err := g.err()
		if err == nil {
			err = rc.closeSurplus(g.stream)
		}
		if err != nil && !repair.IsDamage(err) && !space.Transient(err) {
			errs[i] = fmt.Errorf("stream %q: %w", r.id, err)
			return
		}
		rc.replicated.add(r, g)
	})
	return errors.Join(errs...)
}
