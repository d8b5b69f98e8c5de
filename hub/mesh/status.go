package mesh

import (
	"maps"
	"slices"

	"petiole/internal/admin"
)

// Status returns what this node knows of the others.
func (m *Mesh) Status() admin.Cluster {
	st := admin.Cluster{Name: m.o.Cluster, Nodes: []admin.ClusterNode{}}
	if addr := m.Addr(); addr != nil {
		st.Addr = addr.String()
	}
	for _, n := range sorted(*m.up.Load()) {
		st.Nodes = append(st.Nodes, admin.ClusterNode{
			Name: n.hello.Name, ID: n.hello.ID, Version: n.hello.Software, Addr: n.hello.Addr, Since: n.since,
			RTT: n.control.RTT(), Leaving: n.leaving.Load(), Dialled: n.target != nil, Subscriptions: n.subs.Len(),
			InMsgs: n.inbox.Msgs.Load(), InBytes: n.inbox.Octets.Load(), OutMsgs: n.sent.Msgs.Load(), OutBytes: n.sent.Octets.Load(),
			Dropped: n.sent.Dropped.Load(),
		})
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, addr := range slices.Sorted(maps.Keys(m.trouble)) {
		if slices.ContainsFunc(st.Nodes, func(n admin.ClusterNode) bool { return n.Addr == addr }) {
			continue // it has dialled this node, or was reached by another address
		}
		configured := slices.ContainsFunc(m.routes, func(r Route) bool { return r.Addr == addr })
		st.Missing = append(st.Missing, admin.MissingNode{Addr: addr, Reason: m.trouble[addr], Discovered: !configured})
	}
	return st
}
