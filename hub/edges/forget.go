package edges

import "petiole/internal/fleet"

// Forget stops tracking the offline edges with this name or device key, and returns how many there
// were. An edge that reconnects is tracked again.
func (b *Tracker) Forget(name string) (n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, e := range b.edges {
		if !e.gone && !e.edge.Online && (e.edge.Name == name || e.edge.ID == name) {
			e.gone = true
			n++
		}
	}
	return n
}

// remembered returns all edges that are not marked for deletion.
func (b *Tracker) remembered() []fleet.Edge {
	list := make([]fleet.Edge, 0, len(b.edges))
	for _, e := range b.edges {
		if !e.gone {
			list = append(list, e.edge)
		}
	}
	return list
}
