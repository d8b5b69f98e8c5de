package routes

import (
	"crypto/subtle"
	"errors"
	"time"

	"petiole/hub/cluster/peering"
	"petiole/internal/base/retry"
)

// These codes in a refusal tell the dialling node why its connection was refused.
const (
	codeConnected = "connected" // the nodes already have a session, or are the same node
	codeGone      = "gone"      // the session has ended, or the refusing node is shutting down
)

var (
	errClosed    = errors.New("this node leaves the cluster")
	errReplaced  = errors.New("another connection takes its place")
	errRestarted = errors.New("it has started again")
	errStopped   = errors.New("it has stopped")
)

// hello returns this node's hello for a connection.
func (m *Mesh) hello(lane Lane, session string) peering.Hello {
	h := peering.Hello{Cluster: m.o.Cluster, Name: m.o.Name, ID: m.o.ID, Lane: int(lane), Session: session}
	if lane == Control {
		h.Software, h.ClientURL, h.Leaving = m.o.Software, m.o.ClientURL, m.leaves.Load()
		h.WebSocketURL = m.o.WebSocketURL
		if m.o.Hello != nil {
			h.Opaque = m.o.Hello()
		}
	}
	return h
}

func (m *Mesh) refusal(code, text string) error {
	return &peering.Refusal{Code: code, ID: m.o.ID, Name: m.o.Name, Text: text}
}

// admit implements [peering.Admit].
func (m *Mesh) admit(c *peering.Conn, h *peering.Hello) (answer peering.Hello, serve func(), err error) {
	lane := Lane(h.Lane)
	if lane == Control {
		if err := m.endpoint.Authenticate(h); err != nil {
			return answer, nil, err
		}
		n := newNode(m, h, c, nil)
		if err := m.join(n); err != nil {
			return answer, nil, err
		}
		return m.hello(lane, ""), func() { n.serve(lane, c) }, nil
	}
	// Further connections of a session authenticate with the session's secret instead of the
	// password, whose hash is slow to check.
	n := m.node(h.ID)
	switch {
	case n == nil || subtle.ConstantTimeCompare([]byte(n.hello.Session), []byte(h.Session)) != 1:
		err = &peering.Refusal{Code: codeGone, Text: "there is no such session"}
	case lane == streamLane:
		serve, err = n.admitStream(c, h)
	case lane < 0 || lane >= lanes || n.attached[lane].Swap(true):
		err = peering.Refuse("lane %d is unknown or connected already", lane)
	default:
		serve = func() { n.serve(lane, c) }
	}
	return m.hello(lane, ""), serve, err
}

// join validates and registers a node once the first (control) connection to it is established. It
// runs at both ends.
func (m *Mesh) join(n *node) error {
	switch h := &n.hello; {
	case h.ID == m.o.ID:
		return m.refusal(codeConnected, "this is the node itself")
	case h.Session == "":
		return peering.Refuse("the hello is incomplete")
	case h.Name == m.o.Name:
		return peering.Refuse("both nodes are called %q: give each node a `server_name` of its own", h.Name)
	case h.Cluster != "" && m.o.Cluster != "" && h.Cluster != m.o.Cluster:
		return peering.Refuse("this node belongs to cluster %q, the other to %q: correct `cluster { name }` or `routes`", m.o.Cluster, h.Cluster)
	}
	for _, old := range m.connected() {
		if old.hello.Name == n.hello.Name && old.hello.ID != n.hello.ID && !old.isAlive() {
			old.end(errRestarted)
		}
	}
	return m.register(n)
}

// isAlive reports whether the node still echoes a heartbeat on its existing connection. When a
// second connection arrives under the same name, this tells a duplicate name from a restart: the
// existing connection is alive only if the name is a duplicate. A rebooted machine resets that
// connection at once.
func (n *node) isAlive() bool {
	const step = 5 * time.Millisecond
	if !retry.Sleep(n.ctx, step) { // wait briefly first, because the other end may have closed the connection without this end knowing yet
		return false
	}
	echoed := n.control.Beat(n.out[Control])
	for left := n.m.o.Timing.Silence/10 + 2*n.control.MinRTT(); left > 0 && retry.Sleep(n.ctx, step); left -= step {
		if echoed() {
			return true
		}
	}
	return false
}

// register adds a new session. If two nodes dial each other at once, it decides which session
// stays: the one that already has all its connections, and otherwise the one that the node with the
// lower id has dialled. If the node with the lower id finds its own dial accepted, that session
// replaces even a complete one that the other node has dialled, because the acceptance proves that
// the other end has no complete session.
func (m *Mesh) register(n *node) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return m.refusal(codeGone, "this node is about to stop")
	}
	letIn := n.target != nil && m.o.ID < n.hello.ID
	for id, old := range m.nodes {
		switch {
		case id == n.hello.ID && (old.complete() && !letIn || old.dialler() <= n.dialler()):
			return m.refusal(codeConnected, "both are connected already")
		case id == n.hello.ID:
			old.cancel(errReplaced)
			m.removeLocked(old)
		case old.hello.Name == n.hello.Name:
			return peering.Refuse("a node called %q is connected already, from %s: give each node a `server_name` of its own", n.hello.Name, old.control.Remote())
		}
	}
	n.process = m.running.enter(m.ctx, n.hello.Name, n.hello.ID)
	m.nodes[n.hello.ID] = n
	return nil
}
