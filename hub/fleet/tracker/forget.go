package tracker

import (
	"slices"

	"petiole/internal/fleet"
)

// Forget stops tracking the offline edges with this name or device key, and returns how many there
// were. An edge that reconnects is tracked again.
func (t *Tracker) Forget(name string) (n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.edges {
		if !e.gone && !e.edge.Online && (e.edge.Name == name || e.edge.ID == name) {
			e.gone = true
			n++
		}
	}
	return n
}

// forgetVisitors stops tracking the edges that have delivered nothing here, and are now connected to
// another cluster. An edge with the URLs of two clusters visits the second while the first is down.
func (t *Tracker) forgetVisitors(invited map[id]standing) {
	if t.o.Elsewhere == nil {
		return
	}
	delivered := func(x fleet.Export) bool { return x.Accepted || x.Carried != nil || x.Held > 0 }
	for at, e := range t.edges {
		_, own := invited[at]
		absentVisitor := !own && !e.gone && !e.edge.Online
		if absentVisitor && !slices.ContainsFunc(e.exports, delivered) && t.o.Elsewhere(at.account, at.device) {
			e.gone = true
		}
	}
}

// remembered returns all edges that are not marked for deletion.
func (t *Tracker) remembered() []fleet.Edge {
	list := make([]fleet.Edge, 0, len(t.edges))
	for _, e := range t.edges {
		if !e.gone {
			list = append(list, e.edge)
		}
	}
	return list
}
