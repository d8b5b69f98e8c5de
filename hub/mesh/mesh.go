// Package mesh connects the nodes of a cluster, each with each, so that clients of all of
// them see each other: a message goes once to every node where somebody wants it, and never
// further.
//
// Two nodes have several connections, its lanes, so that nothing waits for what is not of
// its kind: whether a node is alive does not depend on how many messages are on their way.
//
//	dialler                                  the other node
//	  │ control:  hello ───────────────────────►│
//	  │◄─────────────────────────── hello       │   or a refusal
//	  │◄──────── beat, echo, nodes, news ──────►│
//	  │ messages: hello ───────────────────────►│   of the same session
//	  │◄─────────────────────────── hello       │
//	  │◄── interest …, settled, then messages ─►│   in one order: who asks is known to listen
//
// Nodes learn of each other what they need to find all: one address is enough to join.
package mesh

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"petiole/internal/broker"
)

// Options say how a node takes part. Broker, Interest, Listen and Name are required.
type Options struct {
	Broker *broker.Server
	// Interest is that of the broker.
	Interest *Interest
	Cluster  string // name; nodes of clusters with other names are refused; empty fits any
	Name, ID string // of this node; the id is new at each start
	Software string // version, for display

	Listen    string   // "host:port"
	Advertise string   // where other nodes reach this one, if not where it seems to be
	Routes    []Route  // nodes to connect to; the others are learned from them
	ClientURL []string // "host:port" of this node's clients' listener, for clients of the others

	// User and Password are what nodes that connect have to know; empty: nothing.
	User, Password string
	// Check compares a password with one that is configured, maybe as a hash.
	Check func(configured, given string) bool

	// TLS returns what each connection begins with, at both ends, so that certificates can be
	// renewed; nil: plain TCP.
	TLS func() *tls.Config

	// Find, if it is set, has an account be there whose clients are at other nodes. It may
	// take its time.
	Find func(account string)
	// Lookup returns the addresses of a host; nil asks the system.
	Lookup func(ctx context.Context, host string) ([]string, error)

	MaxPending int // octets that wait for a node before it is disconnected; default 64 MiB
	Log        *slog.Logger
	Timing     Timing
}

// Route is where a node may be.
type Route struct {
	Addr           string // "host:port"
	User, Password string // empty: as in Options
}

// Timing are how long things take; the zero value has the defaults.
type Timing struct {
	Beat      time.Duration // between beats: 1 s
	Silence   time.Duration // after which a node is gone: 5 s
	Handshake time.Duration // for connecting: 5 s
	Retry     time.Duration // between attempts: 1 s
	Forget    time.Duration // how long a node that others told of is looked for: 1 min
}

func (t *Timing) defaults() {
	for _, d := range []struct {
		d  *time.Duration
		is time.Duration
	}{{&t.Beat, time.Second}, {&t.Silence, 5 * time.Second}, {&t.Handshake, 5 * time.Second}, {&t.Retry, time.Second}, {&t.Forget, time.Minute}} {
		if *d.d <= 0 {
			*d.d = d.is
		}
	}
}

// Mesh is this node's part of the cluster.
type Mesh struct {
	o      Options
	log    *slog.Logger
	ln     net.Listener
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
	greets chan struct{} // an element for each connection that has not said hello
	finds  chan struct{} // an element for each Find under way
	leaves atomic.Bool

	tellMu sync.Mutex // keeps an older list of URLs from replacing a newer one

	mu      sync.Mutex
	closed  bool
	nodes   map[string]*node // connected, by id
	dialled map[string]bool  // addresses that are looked after
	trouble map[string]string
}

// maxGreeting is how many connections may not have said hello.
const maxGreeting = 64

// maxFinds is how many accounts are looked for at once.
const maxFinds = 4

// New returns a node that is not connected.
func New(o Options) *Mesh {
	o.Timing.defaults()
	if o.MaxPending <= 0 {
		o.MaxPending = 64 << 20
	}
	if o.Lookup == nil {
		o.Lookup = net.DefaultResolver.LookupHost
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	m := &Mesh{
		o: o, log: o.Log, greets: make(chan struct{}, maxGreeting), finds: make(chan struct{}, maxFinds),
		nodes: make(map[string]*node), dialled: make(map[string]bool), trouble: make(map[string]string),
	}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	return m
}

// Start listens and begins to connect. The node serves without the others meanwhile.
func (m *Mesh) Start() error {
	ln, err := net.Listen("tcp", m.o.Listen)
	if err != nil {
		if errors.Is(err, syscall.EADDRINUSE) {
			err = fmt.Errorf("address already in use; stop the process that uses it or set another port: %w", err)
		}
		return fmt.Errorf("listen for nodes of the cluster on %s: %w", m.o.Listen, err)
	}
	m.ln = ln
	m.wg.Go(m.accept)
	for _, r := range m.o.Routes {
		m.look(r, true)
	}
	m.tellClients()
	return nil
}

// Addr returns the address listened on.
func (m *Mesh) Addr() net.Addr { return m.ln.Addr() }

// Leave tells the other nodes that this one takes no more clients.
func (m *Mesh) Leave() {
	m.leaves.Store(true)
	for _, n := range m.connected() {
		n.control(func(dst []byte) []byte { return appendJSON(dst, typeNews, news{Leaving: true}) })
	}
}

// Close leaves the cluster.
func (m *Mesh) Close() error {
	m.mu.Lock()
	if m.closed {
		m.mu.Unlock()
		return nil
	}
	m.closed = true
	m.mu.Unlock()
	m.cancel()
	err := m.ln.Close()
	for _, n := range m.connected() {
		if n.ready.Load() { // clients have been told that what they published is on its way
			n.lanes[laneMessages].out.await(0, m.o.Timing.Beat)
		}
		n.end(errClosed)
	}
	m.wg.Wait()
	return err
}

// connected lists the other nodes, by name.
func (m *Mesh) connected() []*node {
	m.mu.Lock()
	defer m.mu.Unlock()
	list := make([]*node, 0, len(m.nodes))
	for _, n := range m.nodes {
		list = append(list, n)
	}
	slices.SortFunc(list, func(a, b *node) int { return strings.Compare(a.hello.Name, b.hello.Name) })
	return list
}

// tellClients has the broker's clients know where else they can connect.
func (m *Mesh) tellClients() {
	m.tellMu.Lock()
	defer m.tellMu.Unlock()
	urls := slices.Clone(m.o.ClientURL)
	for _, n := range m.connected() {
		if n.ready.Load() && !n.leaving.Load() {
			urls = append(urls, n.hello.ClientURL...)
		}
	}
	m.o.Broker.SetClusterURLs(urls)
}

// join takes in a node whose control lane is connected; dialler is the id of who has
// connected it. Two nodes may do that at once: what is complete first stays, otherwise what
// the lower id has connected. The lower one that is let in knows that the other has nothing
// complete, whatever it looks like here.
func (m *Mesh) join(n *node, dialler string) *refusal {
	var old *node
	defer func() {
		if old != nil {
			old.end(errReplaced)
		}
	}()
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return &refusal{Text: "this node is about to stop"}
	}
	letIn := dialler == m.o.ID && dialler < n.hello.ID
	for id, o := range m.nodes {
		switch {
		case id == n.hello.ID && (o.ready.Load() && !letIn || o.dialler <= dialler):
			return &refusal{Code: codeConnected, ID: m.o.ID, Text: "both are connected already"}
		case id == n.hello.ID:
			old = o
		case o.hello.Name == n.hello.Name:
			return &refusal{Text: fmt.Sprintf(
				"a node called %q is connected already, from %s: give each node a `server_name` of its own; if it is the same one that has started again, it is let in within %v", n.hello.Name, o.remote(), m.o.Timing.Silence)}
		}
	}
	n.dialler = dialler
	m.nodes[n.hello.ID] = n
	return nil
}

// part takes out a node that has ended.
func (m *Mesh) part(n *node) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.nodes[n.hello.ID] == n {
		delete(m.nodes, n.hello.ID)
	}
}

// node returns the connected node of an id; nil if there is none.
func (m *Mesh) node(id string) *node {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.nodes[id]
}

// gossip tells all nodes where the others are.
func (m *Mesh) gossip() {
	list := m.connected()
	doc := nodes{}
	for _, n := range list {
		if n.ready.Load() {
			doc.Nodes = append(doc.Nodes, address{ID: n.hello.ID, Addr: n.address()})
		}
	}
	for _, n := range list {
		if n.ready.Load() {
			n.control(func(dst []byte) []byte { return appendJSON(dst, typeNodes, doc) })
		}
	}
}

func newSession() string { return rand.Text() }
