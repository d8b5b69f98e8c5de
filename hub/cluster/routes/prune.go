package routes

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"
)

// A cluster consists of the nodes that are tied together, directly or through other nodes. A tie is
// a configured route, or membership in the meta group. When a reload removes a route, the reloaded
// node asks all nodes for their ties. If the graph of ties is no longer connected, each node
// disconnects from the nodes outside its own component.

const (
	tiesService  = "mesh.ties"
	splitService = "mesh.split"
)

var errUnrouted = errors.New("no configured route leads to it any more")

// ties lists the nodes that one node wants in its cluster, because it has a configured route to
// them or they are members of the meta group.
type ties struct {
	Names []string `json:"names"`
	All   bool     `json:"all"` // false if a route has reached no node yet, so Names may be incomplete
}

func (m *Mesh) serveTies(context.Context, string, []byte) ([]byte, error) {
	var t ties
	t.Names, t.All = m.RouteNames()
	if m.o.Members != nil {
		t.Names = append(t.Names, m.o.Members()...)
	}
	return json.Marshal(t)
}

// prune splits the cluster after routes were removed, if no other route and no membership in the
// meta group connects the nodes of those routes to the cluster. It does nothing unless every node
// responds.
func (m *Mesh) prune(removed []string) {
	ctx, cancel := context.WithTimeout(m.ctx, m.o.Timing.Handshake)
	defer cancel()
	names := append(slices.Collect(maps.Keys(*m.up.Load())), m.o.Name)
	graph := map[string][]string{}
	for _, name := range names {
		var t ties
		if doc, err := m.Call(ctx, name, tiesService, nil); err != nil || json.Unmarshal(doc, &t) != nil || !t.All {
			return
		}
		graph[name] = t.Names
	}
	parts := components(graph)
	if !slices.ContainsFunc(removed, func(name string) bool { return slices.Contains(names, name) && parts[name] != parts[m.o.Name] }) {
		return
	}
	doc, _ := json.Marshal(parts) // cannot fail: only strings
	var wg sync.WaitGroup
	for _, name := range names {
		wg.Go(func() { _, _ = m.Call(ctx, name, splitService, doc) }) // the error is ignored: a node that misses the call just keeps its sessions
	}
	wg.Wait()
}

// components finds the connected components of an undirected graph. It maps each node to one node
// that represents its component.
func components(graph map[string][]string) map[string]string {
	parent := map[string]string{}
	root := func(name string) string {
		for parent[name] != "" && parent[name] != name {
			name = parent[name]
		}
		parent[name] = name
		return name
	}
	for name, others := range graph {
		root(name)
		for _, other := range others {
			parent[root(other)] = root(name)
		}
	}
	for name := range parent {
		parent[name] = root(name)
	}
	return parent
}

// split closes the sessions with the nodes that no longer belong to the same cluster as this one.
// It first waits one heartbeat interval, so that those nodes learn of the split and do not redial.
func (m *Mesh) split(_ context.Context, _ string, doc []byte) ([]byte, error) {
	var parts map[string]string
	if err := json.Unmarshal(doc, &parts); err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.unrouted, func(_ string, since time.Time) bool { return time.Since(since) > m.o.Timing.Forget })
	for _, n := range m.nodes {
		if part := parts[n.hello.Name]; part != "" && part != parts[m.o.Name] {
			m.unrouted[n.hello.Name] = time.Now()
			time.AfterFunc(m.o.Timing.Beat, func() { n.end(errUnrouted) })
		}
	}
	return nil, nil
}

// isUnrouted reports whether the node at a discovered address was recently disconnected because its
// route was removed or the login has changed.
func (m *Mesh) isUnrouted(addr string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	since, ok := m.unrouted[m.reached[addr]]
	return ok && time.Since(since) < m.o.Timing.Silence
}
