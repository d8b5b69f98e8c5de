package edges

import (
	"slices"

	"petiole/internal/fleet"
)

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

// forgetVisitors stops tracking the edges that have delivered nothing here, and are now connected to
// another cluster. An edge with the URLs of two clusters visits the second while the first is down.
func (b *Tracker) forgetVisitors(invited map[id]standing) {
	if b.o.Elsewhere == nil {
		return
	}
	delivered := func(x fleet.Export) bool { return x.Accepted || x.Carried != nil || x.Held > 0 }
	for at, e := range b.edges {
		_, own := invited[at]
		if !own && !e.gone && !e.edge.Online && !slices.ContainsFunc(e.exports, delivered) && b.o.Elsewhere(at.account, at.device) {
			e.gone = true
		}
	}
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
