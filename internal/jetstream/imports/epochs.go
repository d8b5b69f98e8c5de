package imports

import (
	"math/rand/v2"
	"sync"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// takeEpochs gives s the epochs that it shares with old, which may be nil. A site's edges then go on from their
// positions, unless those lie after the fork. The caller commits the records.
func (s *Import) takeEpochs(old *Import, c Continuity) error {
	if old == nil || !c.Same {
		return nil
	}
	old.replica.Lock()
	epochs, was := old.replica.Machine.Copies().Epochs(""), old.replica.Store.State()
	old.replica.Unlock()
	shared := storage.State{Last: min(c.Shared, was.Last)}
	if err := s.replica.View(func(store storage.Store, _ sync.Locker) error {
		shared.Msgs = store.NumIn(storage.Filter{}, []storage.Span{{Last: shared.Last}})
		return nil
	}); err != nil {
		return err
	}
	// Additional old messages mean that a restore has undone removals, unless old lacked them for its own reasons.
	if local := old.replica.Config().Import.Local; shared.Last == was.Last && (old.filter() != s.filter() || local.Damaged || local.GaveUp) {
		shared.Msgs = was.Msgs
	}
	end := command.Epoch{ID: rand.Uint64() | 1, Version: command.Version(&shared), Last: shared.Last}
	for _, e := range epochs {
		if e.Last > end.Last || command.Newer(e.Version, end.Version) {
			break
		}
		if err := s.importer.o.Order.ProposeLazy(s.replica.Group, nil, e.AppendTo(nil)); err != nil {
			return err
		}
	}
	return s.importer.o.Order.ProposeLazy(s.replica.Group, nil, end.AppendTo(nil))
}
