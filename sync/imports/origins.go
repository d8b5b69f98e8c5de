package imports

import "petiole/internal/jetstream/origin"

// followed is a mirror or a source that reads a stream of the hub.
type followed struct {
	stream  string // at the hub
	failing bool   // the hub has refused or ended its latest feed
}

// Origins returns the hub's streams that mirrors and sources read, and whether such a copy fails.
func (e *Edge) Origins() map[string]bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	origins := make(map[string]bool, len(e.followed))
	for _, f := range e.followed {
		origins[f.stream] = origins[f.stream] || f.failing
	}
	return origins
}

// follow records the state of a mirror or a source. Imports have their own status.
func (e *Edge) follow(req *origin.Request, failing bool) {
	if req.Config.Import != nil {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.followed[keyOf(req)] = followed{req.Source.Name, failing}
}
