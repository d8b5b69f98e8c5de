// Package routes connects every node of a cluster to every other. A message is sent once to each node
// that has interest, and is not forwarded from there. The mesh also carries Raft's frames, calls
// (RPCs) and byte streams. One address is enough to join, because nodes gossip the other addresses.
//
// Two nodes share a session of four connections, its lanes, so that backpressure on one does not
// delay the others:
//
//	control    votes, heartbeats, acknowledgements, discovery     always read
//	entries    log entries                                        read while the log has space
//	calls      interest, calls, responses, pauses, in one order   always read
//	messages   messages for subscribers and handlers              read while the streams' queues have space
//
// A message never overtakes the interest that was announced before it, so the inbox of a request is
// known when the request arrives. Every lane carries heartbeats, and the session ends when any lane
// ends. A silent node counts as down at once, but its session survives a pause as long as the write
// deadline.
package routes

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"petiole/hub/cluster/peering"
	"petiole/internal/base/network"
	"petiole/internal/nats/broker"
)

type (
	// Network makes connections and resolves names.
	Network = network.Network
	// Route is the address and login of another node.
	Route = peering.Route
	// Timing holds intervals and timeouts. Zero fields take their defaults.
	Timing = peering.Timing
)

// Options configure a node. Broker, Interest, Name and ID are required.
type Options struct {
	Broker   *broker.Server
	Interest *Interest // counts the broker's subscriptions
	Cluster  string    // the cluster's name; nodes with another cluster name are refused; an empty name matches any
	Name, ID string    // this node's name and id; the id is new at each start
	Software string    // the program's version
	// Hello, if set, returns the bytes that a connecting node sees as [Peer.Hello].
	Hello func() []byte

	Network      Network  // nil: the system's
	Listen       string   // "host:port"; if empty, the node is a cluster by itself, and neither listens nor dials
	Advertise    string   // the address at which other nodes reach this one; empty: derived from Listen
	Routes       []Route  // nodes to connect to; the others are learned from them
	ClientURL    []string // "host:port" of this node's client listener, which other nodes advertise to their clients
	WebSocketURL []string // the same for WebSocket clients

	// User and Password are the login that connecting nodes must present, unless both are empty.
	// Password may be a bcrypt hash.
	User, Password string
	// TLS returns the TLS configuration. It is called for each connection, so that certificates can
	// be renewed. If it is nil, connections use plain TCP.
	TLS func() *tls.Config

	// Members, if set, names nodes that stay connected when their routes are removed.
	Members func() []string

	// Find, if set, loads an account that this node does not know yet, but that clients at other
	// nodes use. It may block.
	Find func(account string)

	// StreamOf, if set, names the stream that a message sent with [Mesh.Direct] concerns. The
	// message then keeps its order with that stream's publishes, and waits for no other stream.
	StreamOf func(*broker.Msg) string

	// MQTTInDoubt, if set, is called when the session with a node has broken. It gets the subjects, by account,
	// of the MQTT messages at QoS 1 and 2 that were sent there since the given time. They may have wildcards.
	MQTTInDoubt func(node string, since time.Time, subjects map[string][]string)
	// MQTTMissed, if set, is [petiole/internal/jetstream/mqttsession.Options.RouteBroken].
	MQTTMissed func(since time.Time)

	// MaxPending is the size in bytes from which the limits of the send queue for one node are
	// derived, see [peering.Sender]. The default is 64 MiB.
	MaxPending int
	Log        *slog.Logger
	Timing     Timing
}

// Mesh is this node's part of the cluster. Other nodes are addressed by their server names.
type Mesh struct {
	o        Options
	log      *slog.Logger
	endpoint *peering.Endpoint
	ctx      context.Context
	cancel   context.CancelFunc
	wg       sync.WaitGroup
	leaves   atomic.Bool

	// These fields are not modified after Start.
	onFrame   func(from string, lane Lane, frame []byte)
	onIdle    func()
	services  peering.Services
	acceptors map[string]func(from string, c net.Conn)
	lasting   map[string]bool // the services of AcceptLasting
	watchers  []func(p Peer, up bool)

	up   atomic.Pointer[map[string]*node] // the nodes that are up, by name; the map is replaced under mu
	wake chan struct{}                    // wakes the goroutine that runs the method notify

	returns Returns // belongs to notify

	mu      sync.Mutex
	closed  bool
	routes  []Route
	nodes   map[string]*node // the nodes whose control lane is connected, by id
	running processes
	events  []event
	dialled map[string]chan struct{} // addresses that have a dialling goroutine; the channel signals another call of connect
	reached map[string]string        // the name of the node that was reached at each address
	trouble map[string]string        // the last dial error, by address

	unrouted map[string]time.Time // for each node that was disconnected because no configured routes connect it to this node any more, the time when that happened, by name; guarded by mu

	dropped sync.Map // maps a node's name to an *atomic.Uint64 that counts the messages dropped in all sessions with that node
}

// New returns a node that is not connected. Register all handlers before Start.
func New(o Options) *Mesh {
	e := peering.Endpoint{
		Block: "cluster", Network: o.Network, Advertise: o.Advertise,
		User: o.User, Password: o.Password, TLS: o.TLS, Timing: o.Timing, Log: o.Log,
	}.WithDefaults()
	o.Timing = e.Timing
	if o.MaxPending <= 0 {
		o.MaxPending = 64 << 20
	}
	m := &Mesh{
		o: o, routes: o.Routes, log: e.Log, endpoint: e, wake: make(chan struct{}, 1), acceptors: map[string]func(string, net.Conn){},
		lasting: map[string]bool{}, running: processes{},
		nodes: map[string]*node{}, dialled: map[string]chan struct{}{}, reached: map[string]string{}, trouble: map[string]string{},
		unrouted: map[string]time.Time{},
	}
	o.Broker.PaceInterest(o.Interest.await)
	o.Broker.AnswerConfirmations(m.answerConfirmation)
	m.Serve(tiesService, m.serveTies)
	m.Serve(splitService, m.split)
	m.Serve(dialService, m.dialBack)
	m.up.Store(&map[string]*node{})
	m.ctx, m.cancel = context.WithCancel(context.Background())
	return m
}

// SetClientURL replaces [Options.ClientURL]. Call it before Start.
func (m *Mesh) SetClientURL(urls []string) { m.o.ClientURL = urls }

// SetWebSocketURL replaces [Options.WebSocketURL]. Call it before Start.
func (m *Mesh) SetWebSocketURL(urls []string) { m.o.WebSocketURL = urls }

// Start listens and begins to connect. It does not wait for other nodes.
func (m *Mesh) Start() error {
	if m.o.Listen == "" {
		return nil
	}
	if err := m.endpoint.Listen(m.o.Listen); err != nil {
		return fmt.Errorf("listen for nodes of the cluster on %s: %w", m.o.Listen, err)
	}
	m.updateClientURLs()
	m.wg.Go(m.notify)
	m.SetRoutes(m.o.Routes)
	m.wg.Go(func() { m.endpoint.Accept(m.ctx, m.admit) })
	return nil
}

// Name returns this node's name.
func (m *Mesh) Name() string { return m.o.Name }

// Addr returns the address listened on, or nil.
func (m *Mesh) Addr() net.Addr { return m.endpoint.Addr() }

// Leave announces to the other nodes that this node accepts no more clients.
func (m *Mesh) Leave() {
	m.leaves.Store(true)
	for _, n := range m.connected() {
		n.out[Control].SendJSON(peering.TypeUpdate, nodeUpdate{Leaving: true})
	}
}

// Close gives the other nodes one heartbeat interval to read the queued messages. Then it
// disconnects, and waits for all handlers.
func (m *Mesh) Close() error {
	m.mu.Lock()
	m.closed = true
	m.mu.Unlock()
	m.cancel()
	grace, cancel := context.WithTimeout(context.Background(), m.o.Timing.Beat)
	defer cancel()
	all := m.connected()
	for _, n := range all {
		n.out[messages].Send(peering.TypeBye, nil)
	}
	for _, n := range all {
		if m.peer(n.hello.Name) == n {
			n.await(grace.Done())
		}
		n.end(errClosed)
	}
	m.wg.Wait()
	return nil
}

// spawn starts a goroutine that Close waits for. It reports false after Close.
func (m *Mesh) spawn(fn func()) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.closed {
		m.wg.Go(fn)
	}
	return !m.closed
}
