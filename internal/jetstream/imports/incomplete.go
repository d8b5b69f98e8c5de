package imports

import (
	"sync"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/replica"
	"petiole/storage"
)

// An import that lacks messages refuses the reads that would take them for removed.

// BeginGivingUp records that the import is about to lose its oldest messages.
func (s *Import) BeginGivingUp() error {
	if s.replica.Config().GaveUp() {
		return nil
	}
	if err := s.update(func(cfg *api.StreamConfig) { cfg.Import.Local.GaveUp = true }); err != nil {
		return err
	}
	s.log().Warn("an import gives up messages for lack of room, and fetches them again when there is room; "+
		"free some space, raise the limit, or filter the import", "stream", s.replica.ID.String())
	s.importer.o.Changed()
	return nil
}

// Starved returns the number of consumers that wait for messages which the import has given up.
func (s *Import) Starved() (n int) {
	s.replica.Lock()
	defer s.replica.Unlock()
	for _, c := range s.replica.Consumers.All() {
		if c.Machine.Starved() {
			n++
		}
	}
	return n
}

// Missing returns an error if the stream is an import that may have given up or lost a message at or after
// the sequence from.
func Missing(r *replica.Replica, from uint64) error {
	im := r.Config().Import
	if im != nil && im.Local.Damaged && from <= r.Store.State().Last {
		return api.ErrImportDamaged
	}
	if im == nil || !im.Local.GaveUp && !im.Local.Partial {
		return nil
	}
	if st := r.Store.State(); from < st.First || im.Local.Partial && from <= st.Last {
		return api.ErrImportIncomplete
	}
	return nil
}

// MissingFor is like Missing for the messages that a new consumer would deliver. It admits a reader
// of one key or object if the import has all that the reader asks for.
func MissingFor(r *replica.Replica, cfg *api.ConsumerConfig) error {
	err := Missing(r, cfg.OptStartSeq)
	if err == nil || cfg.DeliverPolicy == api.DeliverNew {
		return nil
	}
	if f := cfg.Filters(); len(f) == 1 && !storage.HasWildcard(f[0]) && r.Config().ImportsBucket() {
		if hasWhole(r, f[0], cfg.DeliverPolicy == api.DeliverLast || cfg.DeliverPolicy == api.DeliverLastPerSubject) {
			return nil
		}
	}
	return err
}

// hasWhole reports whether an imported bucket is certain to have all messages of a subject, or the last one.
func hasWhole(r *replica.Replica, subj string, onlyLast bool) bool {
	has, ok := r.Store.Subject(subj)
	if !ok || onlyLast || subject.Matches("$O.*.M.>", subj) { // an object has one description
		return ok
	}
	if _, chunks := chunksOf(r.ID.Name, subj); chunks {
		var o api.Object
		err := r.View(func(storage.Store, sync.Locker) (err error) {
			o, err = objectOf(r, subj)
			return err
		})
		return err == nil && o.Chunks == has.Msgs
	}
	return int64(has.Msgs) == r.Config().Import.MaxMsgsPer
}
