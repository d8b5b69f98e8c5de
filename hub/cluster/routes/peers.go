package routes

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"petiole/hub/cluster/peering"
)

// Peer describes another node that is up: all connections to it are established, and its
// subscriptions are known.
type Peer struct {
	Name    string
	ID      string // the node's id, which is new at each start
	Version string // of its program
	Addr    string // the address of its listener
	Hello   []byte // the bytes that the node's Options.Hello returned when the node came up; must not be modified
	Leaving bool   // the node is about to stop, and accepts no more clients
}

// Peers lists the other nodes that are up, sorted by name.
func (m *Mesh) Peers() []Peer {
	var list []Peer
	for _, n := range sorted(*m.up.Load()) {
		list = append(list, n.describe())
	}
	return list
}

// PeerNames is [Mesh.Peers] for the names alone.
func (m *Mesh) PeerNames() (names []string) {
	for _, p := range m.Peers() {
		names = append(names, p.Name)
	}
	return names
}

// Watch registers fn to be called when a node comes up or goes down. fn is called in the order of
// the events, on one goroutine, until Close. A node's frames, calls and byte streams wait until fn
// has been told that the node is up, so fn must not wait for other nodes.
func (m *Mesh) Watch(fn func(p Peer, up bool)) { m.watchers = append(m.watchers, fn) }

// peer returns the node of that name if it is up, or nil.
func (m *Mesh) peer(name string) *node { return (*m.up.Load())[name] }

// node returns the node of that id if it has a session, or nil.
func (m *Mesh) node(id string) *node {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.nodes[id]
}

// connected lists the nodes that have a session.
func (m *Mesh) connected() []*node {
	m.mu.Lock()
	defer m.mu.Unlock()
	return sorted(m.nodes)
}

func sorted(nodes map[string]*node) []*node {
	return slices.SortedFunc(maps.Values(nodes), func(a, b *node) int { return strings.Compare(a.hello.Name, b.hello.Name) })
}

// event records that a node came up or went down.
type event struct {
	n      *node
	during *presence
	peer   Peer // the node's description at that time
	up     bool
}

// markUp adds a node to the nodes that are up, once its session is complete.
func (m *Mesh) markUp(n *node) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.nodes[n.hello.ID] == n && m.peer(n.hello.Name) == nil {
		m.publishLocked(n, true)
	}
}

// remove removes a node whose session has ended.
func (m *Mesh) remove(n *node) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.removeLocked(n)
}

func (m *Mesh) removeLocked(n *node) {
	if m.nodes[n.hello.ID] == n {
		delete(m.nodes, n.hello.ID)
	}
	if m.peer(n.hello.Name) == n {
		m.publishLocked(n, false)
	}
}

func (m *Mesh) publishLocked(n *node, isUp bool) {
	e := event{n, n.presence.Load(), n.describe(), isUp}
	up := maps.Clone(*m.up.Load())
	if e.up {
		up[e.n.hello.Name] = e.n
	} else {
		delete(up, e.n.hello.Name)
	}
	m.up.Store(&up)
	m.events = append(m.events, e)
	m.poke()
}

func (m *Mesh) poke() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// notify reports changes to watchers, other nodes and clients until the mesh closes.
func (m *Mesh) notify() {
	// Send the nodes' addresses periodically too, so that nodes that have stopped dialling each
	// other reconnect.
	again := time.NewTicker(m.o.Timing.Forget / 2)
	defer again.Stop()
	for {
		select {
		case <-m.wake:
		case <-again.C:
			m.gossip()
		case <-m.ctx.Done():
			return
		}
		m.mu.Lock()
		events := m.events
		m.events = nil
		m.mu.Unlock()
		for _, e := range events {
			if m.ctx.Err() != nil {
				return
			}
			m.report(e)
		}
		m.updateClientURLs()
	}
}

func (m *Mesh) report(e event) {
	n := e.n
	switch why := context.Cause(e.during.ctx); {
	case e.up:
		m.log.Info("a node of the cluster is connected", "name", n.hello.Name, "addr", n.control.Remote(), "version", n.hello.Software)
	case why == errStopped:
		m.log.Info("a node of the cluster is gone", "name", n.hello.Name, "addr", n.control.Remote(), "reason", why.Error())
	case why != errReplaced:
		m.log.Warn("a node of the cluster is gone", "name", n.hello.Name, "addr", n.control.Remote(), "reason", why.Error())
	}
	for _, fn := range m.watchers {
		fn(e.peer, e.up)
	}
	if e.up {
		m.ReportReturn(&m.returns, n.hello.Name, n.hello.ID)
		close(e.during.reported)
		m.gossip()
	}
}

// updateClientURLs passes the URLs of all nodes to the broker, which advertises them to its
// clients.
func (m *Mesh) updateClientURLs() {
	urls, wsURLs := slices.Clone(m.o.ClientURL), slices.Clone(m.o.WebSocketURL)
	for _, n := range sorted(*m.up.Load()) {
		if !n.leaving.Load() {
			urls, wsURLs = append(urls, n.hello.ClientURL...), append(wsURLs, n.hello.WebSocketURL...)
		}
	}
	m.o.Broker.SetClusterURLs(urls)
	m.o.Broker.SetClusterWebSocketURLs(wsURLs)
}

// nodes is the JSON content of a peering.TypeNodes frame.
type nodes struct {
	Nodes []address `json:"nodes"`
}

type address struct {
	ID   string `json:"id"`
	Addr string `json:"addr"`
}

// nodeUpdate is the JSON content of a peering.TypeUpdate frame.
type nodeUpdate struct {
	Leaving bool `json:"leaving,omitempty"`
}

// gossip sends the addresses of all nodes that are up to each of them.
func (m *Mesh) gossip() {
	up := *m.up.Load()
	var doc nodes
	for _, n := range up {
		doc.Nodes = append(doc.Nodes, address{ID: n.hello.ID, Addr: n.hello.Addr})
	}
	for _, n := range up {
		n.out[Control].SendJSON(peering.TypeNodes, doc)
	}
}

// discover connects to the nodes whose addresses another node has announced. It does so even for
// nodes that have already dialled this one, because those forget this node's address when they
// restart.
func (m *Mesh) discover(doc nodes) {
	for _, a := range doc.Nodes {
		if a.ID != m.o.ID {
			m.connect(a.Addr)
		}
	}
}
