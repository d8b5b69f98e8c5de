// Package gateway connects clusters. Each node dials one node of every other cluster, and sends its
// clients' messages there if that cluster has announced interest.
//
//	dialler (outbound)                          node dialled (inbound)
//	  │◄──────────── hello, heartbeats, addresses ───────────►│
//	  │◄─── catalog, its whole cluster's interest, end ───────│  then changes of both
//	  │◄─── pauses of streams and of slow readers ────────────│
//	  │──── messages, directed messages, calls ──────────────►│
//
// A cluster counts as connected once its initial interest is complete. A message that has crossed
// one gateway never crosses another. A queue group is served in another cluster (the nearest) only
// if it has no member in this one. A dialler switches to another node if that one reaches more
// nodes of the remote cluster.
//
// The interest in an inbox travels on a different connection than the request, so the reply may be
// ready first. Reply subjects therefore cross in mapped form, see [broker.ReplyPrefix]. Clients see
// the original subject.
package gateway

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"

	"petiole/hub/cluster/peering"
	"petiole/hub/cluster/routes"
	"petiole/internal/nats/broker"
	"petiole/storage/metadb"
)

// Options configure a node's gateway. Broker, Interest, Cluster, Name, ID and Listen are required.
type Options struct {
	Broker   *broker.Server
	Interest *routes.Interest // the subscriptions of the broker and of its cluster
	Mesh     *routes.Mesh     // not started yet; nil if the node has no routes
	Joiner   *Joiner          // nil if the node accepts no tunnels
	Meta     *metadb.DB       // keeps the other clusters' catalogs; nil if the node has no store
	Cluster  string
	Name, ID string // this node's name and id; the id is new at each start
	Software string // the program's version

	Network   routes.Network // nil: the system's
	Listen    string         // "host:port"
	Advertise string         // the address at which other clusters reach this node; empty: derived from Listen
	Remotes   []Remote       // the other clusters to connect to; an entry that names this cluster is skipped
	// RejectUnknown makes the gateway neither accept nor dial clusters that Remotes does not list.
	RejectUnknown bool
	// Confirmations makes the confirmations of this node's MQTT clients wait for the sessions of other clusters, and
	// for clusters whose streams are unknown.
	Confirmations bool

	// User and Password are the login that connecting nodes must present, unless both are empty.
	// Password may be a bcrypt hash.
	User, Password string
	// TLS returns the TLS configuration. It is called for each connection, so that certificates can
	// be renewed. If it is nil, connections use plain TCP.
	TLS func() *tls.Config

	// Find, if set, loads an account that this node does not know yet, but that clients in other
	// clusters use. It may block.
	Find func(account string)

	// StreamOf, if set, names the stream that a message for internal handlers concerns; see
	// [routes.Options].
	StreamOf func(*broker.Msg) string

	// MaxPending is the size in bytes from which the limits of the send queue for one cluster are
	// derived, see [peering.Sender]. The default is 32 MiB.
	MaxPending int
	Log        *slog.Logger
	Timing     routes.Timing
}

// Remote describes how to reach another cluster. It need not list all of that cluster's nodes,
// because the rest are discovered.
type Remote struct {
	Name   string
	Routes []routes.Route
	TLS    func() *tls.Config // nil means that Options.TLS is used
}

// Gateway is this node's connection to all other clusters.
type Gateway struct {
	o           Options
	log         *slog.Logger
	endpoint    *peering.Endpoint
	replyPrefix string
	services    peering.Services                                   // not modified after Start
	onGone      func(cluster string)                               // not modified after Start
	onConnected func()                                             // likewise
	foreign     func(account, cluster string, subject []byte) bool // likewise
	ctx         context.Context
	cancel      context.CancelFunc
	wg          sync.WaitGroup
	wake        chan struct{} // wakes the gossip goroutine
	unknown     sync.Map      // for each unknown account name, the time at which the gateway last tried to load the account
	saved       savedCatalogs

	known     context.Context // ends when all other clusters have confirmed once, or with ctx
	markKnown context.CancelFunc
	started   chan struct{} // see AwaitCaptures

	connected atomic.Pointer[[]*outbound] // the connections to other clusters, sorted by cluster name; the slice is replaced under mu

	mu       sync.RWMutex
	running  bool
	remotes  map[string]*remote
	inbound  map[*inbound]struct{}
	returns  routes.Returns    // of the nodes that have dialled
	siblings map[string]string // gateway addresses of this cluster's other nodes, by name
	catalog  catalog           // this cluster's streams; nil before the first call of SetCatalog
}

// New returns a gateway that is not connected.
func New(o Options) *Gateway {
	e := peering.Endpoint{
		Block: "gateway", Network: o.Network, Advertise: o.Advertise,
		User: o.User, Password: o.Password, TLS: o.TLS, Timing: o.Timing, Log: o.Log,
	}.WithDefaults()
	o.Timing = e.Timing
	if o.MaxPending <= 0 {
		o.MaxPending = 32 << 20
	}
	g := &Gateway{
		o: o, log: e.Log, endpoint: e, wake: make(chan struct{}, 1),
		replyPrefix: broker.ReplyPrefix + peering.Token(o.Cluster) + "." + peering.Token(o.Name) + ".",
		remotes:     map[string]*remote{}, inbound: map[*inbound]struct{}{}, siblings: map[string]string{},
	}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	g.known, g.markKnown = context.WithCancel(g.ctx)
	g.started = make(chan struct{})
	g.connected.Store(new([]*outbound))
	for _, r := range o.Remotes {
		if r.Name != o.Cluster {
			g.addRemote(&remote{Remote: r, configured: true})
		}
	}
	g.loadCatalogs()
	o.Broker.SetGateways(g.byToken)
	if o.Mesh != nil {
		o.Mesh.Serve(gossipService, g.onSiblingGossip)
		o.Mesh.Watch(func(routes.Peer, bool) { g.poke() })
	}
	return g
}

// Start listens and begins to connect.
func (g *Gateway) Start() error {
	if err := g.endpoint.Listen(g.o.Listen); err != nil {
		return fmt.Errorf("listen for other clusters on %s: %w", g.o.Listen, err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.running = true
	g.wg.Go(func() { g.endpoint.Accept(g.ctx, g.admit) })
	g.wg.Go(g.gossip)
	if g.o.Meta != nil {
		g.wg.Go(g.keepCatalogs)
	}
	if len(g.unknownClusters()) == 0 {
		g.markKnown()
	}
	g.wg.Go(g.watchStart)
	for _, r := range g.remotes {
		g.wg.Go(func() { g.keepConnected(r) })
	}
	return nil
}

// SetLogins replaces [Options.User], [Options.Password] and the routes of the configured remotes.
// A new login closes the connections that other nodes have dialled, and those to discovered clusters.
// These are not dialled again until an admitted node announces them.
func (g *Gateway) SetLogins(user, password string, remotes []Remote) {
	revoked := g.endpoint.SetLogin(user, password)
	if revoked {
		g.dropDiscovered()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, next := range remotes {
		if r := g.remotes[next.Name]; r != nil && r.configured {
			r.Routes = next.Routes
		}
	}
}

// Addr returns the address listened on.
func (g *Gateway) Addr() net.Addr { return g.endpoint.Addr() }

// Close gives the other clusters one heartbeat interval to read the queued messages. Then it
// disconnects, and waits for all handlers.
func (g *Gateway) Close() error {
	g.mu.Lock()
	g.running = false
	g.mu.Unlock()
	grace, cancel := context.WithTimeout(context.Background(), g.o.Timing.Beat)
	defer cancel()
	all := *g.connected.Load()
	for _, o := range all {
		o.out.Send(peering.TypeBye, nil)
	}
	for _, o := range all {
		select {
		case <-o.ctx.Done():
		case <-grace.Done():
		}
	}
	g.cancel()
	g.wg.Wait()
	return nil
}

func (g *Gateway) hello() peering.Hello {
	return peering.Hello{Cluster: g.o.Cluster, Name: g.o.Name, ID: g.o.ID, Software: g.o.Software}
}
