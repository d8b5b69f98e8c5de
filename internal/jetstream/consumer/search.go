package consumer

import (
	"errors"

	"petiole/storage"
)

// searchState follows a search for the next message that is too slow for the stream's lock. The owner
// runs it without the lock, and the machine then finds the result in the store's cache.
type searchState uint8

const (
	searchNone searchState = iota
	searchWanted
	searchDone
)

// WantsSearch reports whether the last Pump has stopped before a long search. The owner should then call
// the store's LoadNext with f and from, and [Machine.Searched].
func (m *Machine) WantsSearch() (f storage.Filter, from uint64, ok bool) {
	return m.filter, m.sseq, m.search == searchWanted
}

// Searched lets the next read search for itself, so it ends even if the cache has lost the result, or
// the search has failed. Call Pump afterwards.
func (m *Machine) Searched() { m.search = searchDone }

// loadNext returns the next undelivered message, or [storage.ErrSlow].
func (m *Machine) loadNext() (storage.Message, error) {
	if m.search == searchDone {
		m.search = searchNone
		return m.env.Messages.LoadNext(m.filter, m.sseq)
	}
	msg, err := m.env.Messages.TryNext(m.filter, m.sseq)
	m.search = searchNone
	if errors.Is(err, storage.ErrSlow) {
		m.search = searchWanted
	}
	return msg, err
}
