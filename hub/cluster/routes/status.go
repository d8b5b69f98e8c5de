package routes

import (
	"maps"
	"slices"
	"sync/atomic"

	"petiole/node/ops/admin"
)

// Status returns this node's view of the other nodes.
func (m *Mesh) Status() admin.Cluster {
	st := admin.Cluster{Name: m.o.Cluster, Nodes: []admin.ClusterNode{}}
	if addr := m.Addr(); addr != nil {
		st.Addr = addr.String()
	}
	for _, n := range sorted(*m.up.Load()) {
		st.Nodes = append(st.Nodes, admin.ClusterNode{
			Name: n.hello.Name, ID: n.hello.ID, Version: n.hello.Software, Addr: n.hello.Addr, Since: n.since,
			RTT: n.control.RTT(), Leaving: n.leaving.Load(), Dialled: n.target != nil, Subscriptions: n.subs.Len(),
			InMsgs: n.inbox.Msgs.Load(), InBytes: n.inbox.Bytes.Load(), OutMsgs: n.sent.Msgs.Load(), OutBytes: n.sent.Bytes.Load(),
			Dropped: n.dropped.Load(),
		})
	}
	for _, n := range m.connected() {
		if n.Silent() {
			st.Missing = append(st.Missing, admin.MissingNode{Addr: n.hello.Addr, Reason: "it is silent", Discovered: !m.configured(n)})
		}
	}
	for _, count := range m.dropped.Range {
		st.Dropped += count.(*atomic.Uint64).Load()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, addr := range slices.Sorted(maps.Keys(m.trouble)) {
		if slices.ContainsFunc(st.Nodes, func(n admin.ClusterNode) bool { return n.Addr == addr || n.Name == m.reached[addr] }) {
			continue // the node is not missing: it has dialled this one, or was reached at another address
		}
		configured := slices.ContainsFunc(m.routes, func(r Route) bool { return r.Addr == addr })
		st.Missing = append(st.Missing, admin.MissingNode{Addr: addr, Reason: m.trouble[addr], Discovered: !configured})
	}
	return st
}

// Incomplete reports whether a node is missing, or a configured route has not been tried yet.
func (m *Mesh) Incomplete() bool {
	m.mu.Lock()
	untried := slices.ContainsFunc(m.routes, func(r Route) bool {
		_, reached := m.reached[r.Addr]
		return !reached && m.trouble[r.Addr] == ""
	})
	m.mu.Unlock()
	return untried || len(m.Status().Missing) > 0
}

// configured reports whether a configured route has reached the node.
func (m *Mesh) configured(n *node) bool {
	names, _ := m.RouteNames()
	return slices.Contains(names, n.hello.Name)
}

// droppedFor returns the counter of the messages that were dropped between this node and another.
func (m *Mesh) droppedFor(name string) *atomic.Uint64 {
	count, _ := m.dropped.LoadOrStore(name, new(atomic.Uint64))
	return count.(*atomic.Uint64)
}
