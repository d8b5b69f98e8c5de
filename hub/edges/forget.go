package edges

import "petiole/internal/fleet"

// Forget leaves out the edges of that name, or with that device key, that are away, and returns how
// many there were. One that comes back is known again.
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

// remembered returns the edges that are not to be forgotten.
func (b *Tracker) remembered() []fleet.Edge {
	list := make([]fleet.Edge, 0, len(b.edges))
	for _, e := range b.edges {
		if !e.gone {
			list = append(list, e.edge)
		}
	}
	return list
}
