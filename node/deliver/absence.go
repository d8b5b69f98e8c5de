package deliver

import (
	"errors"
	"slices"
	"sync"

	"petiole/internal/nats/broker"
	"petiole/storage"
)

// Absence is the time in which other computers stood for this edge, in Unix nanoseconds by the hub's clock.
// They have delivered the messages of that time, or the hub has reported those as lost.
type Absence struct {
	From int64 `json:"from,omitempty"`
	To   int64 `json:"to"`
}

// missed reports whether the hub has stored m during the absence. The sequence guards against a wrong clock.
func (s *start) missed(m *storage.Message) bool {
	return m.Seq <= s.Back && s.Away.From <= m.Time && m.Time < s.Away.To
}

// skipAbsence removes the messages of an absence from b, except for each topic's latest retained one.
func (d *deliverer) skipAbsence(spec *Spec, b *batch) error {
	s := d.set.starts.get(d.id)
	if b.stored[0].Seq > s.Back {
		return nil
	}
	return d.stream.View(func(store storage.Store, _ sync.Locker) (failure error) {
		b.items = slices.DeleteFunc(b.items, func(it item) bool {
			if !s.missed(it.Message) {
				return false
			}
			latest, err := isLatestRetained(spec, store, it.Message)
			failure = errors.Join(failure, err)
			return !latest
		})
		return failure
	})
}

// isLatestRetained reports whether m is retained, and the store has no later value for its subscribers.
func isLatestRetained(spec *Spec, store storage.Store, m *storage.Message) (bool, error) {
	if !broker.AsksToRetain(m.Header) {
		return false, nil
	}
	topic := storage.Filter{Patterns: []string{m.Subject}}
	next, err := store.LoadNext(topic, m.Seq+1)
	for ; err == nil; next, err = store.LoadNext(topic, next.Seq+1) {
		if _, _, ok := spec.selects(&next, false); ok && broker.AsksToRetain(next.Header) {
			return false, nil
		}
	}
	if errors.Is(err, storage.ErrEOF) {
		return true, nil
	}
	return false, err
}
