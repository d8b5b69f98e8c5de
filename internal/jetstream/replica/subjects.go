package replica

import (
	"errors"

	"petiole/internal/jetstream/filestore"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// Subjects is [storage.Store.Subjects] for background work. It does not load the subjects into the
// store's memory, may report a subject twice, and returns damage as an error. fn may call any
// method of the replica.
func (r *Replica) Subjects(pattern string, fn func(string, storage.SubjectState) bool) error {
	if r.File() == nil {
		r.Store.Subjects(pattern, fn)
		return nil
	}
	type entry struct {
		name  string
		state storage.SubjectState
	}
	var batch []entry
	add := func(name string, st storage.SubjectState) { batch = append(batch, entry{name, st}) }
	for cursor := ""; ; batch = batch[:0] {
		if err := r.File().With(func(b filestore.Backing) (err error) {
			if m, ok := b.(*msgstore.Store); ok {
				cursor, err = m.ScanSubjects(pattern, cursor, add)
				return err
			}
			b.Subjects(pattern, func(name string, st storage.SubjectState) bool { add(name, st); return true })
			_, err = b.LoadLast(pattern, 1) // look for damage separately, because Subjects skips damaged data silently
			if errors.Is(err, storage.ErrCorrupt) {
				return err
			}
			return nil
		}); err != nil {
			return err
		}
		for _, e := range batch {
			if !fn(e.name, e.state) {
				return nil
			}
		}
		if cursor == "" {
			return nil
		}
	}
}
