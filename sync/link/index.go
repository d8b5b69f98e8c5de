package link

import (
	"maps"
	"slices"
)

// connIndex finds the few connections that a join can concern. The hub's lock guards it.
type connIndex struct {
	invited   map[string][]*edgeConn // by name, and by device key
	uninvited map[*edgeConn]struct{}
}

func newConnIndex() connIndex {
	return connIndex{map[string][]*edgeConn{}, map[*edgeConn]struct{}{}}
}

func (x *connIndex) add(c *edgeConn) {
	if !c.id.Invited() {
		x.uninvited[c] = struct{}{}
		return
	}
	for _, term := range []string{c.id.User, c.id.EdgeID} {
		x.invited[term] = append(x.invited[term], c)
	}
}

func (x *connIndex) remove(c *edgeConn) {
	delete(x.uninvited, c)
	for _, term := range []string{c.id.User, c.id.EdgeID} {
		x.invited[term] = slices.DeleteFunc(x.invited[term], func(other *edgeConn) bool { return other == c })
		if len(x.invited[term]) == 0 {
			delete(x.invited, term)
		}
	}
}

// uninvitedConns returns the connected edges that were not invited, in no order.
func (h *Hub) uninvitedConns() []*edgeConn {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Collect(maps.Keys(h.index.uninvited))
}

// invitedConns returns the connected invited edges that have the name or the device key. One may be listed twice.
func (h *Hub) invitedConns(name, key string) []*edgeConn {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Concat(h.index.invited[name], h.index.invited[key])
}
