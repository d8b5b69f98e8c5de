package link

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/pending"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/session"
	"petiole/sync/transfer"
	"petiole/sync/transport"
	"petiole/sync/transport/quic"
	"petiole/sync/transport/tcp"
)

// HubOptions holds a Hub's configuration and dependencies.
type HubOptions struct {
	Config   HubConfig
	Targets  transfer.Targets
	Software string // the program's version
	// Delivers is [transfer.ReceiverOptions.Delivers].
	Delivers func(account, stream string) bool
	// Login authorizes an edge with a JWT (nil: all are refused). It is called again by
	// [Hub.Review], and when the Grant expires. Its error is sent to the edge.
	Login func(context.Context, *auth.JWTLogin) (*auth.Grant, error)
	// Rights returns the rights of an edge that was not invited (nil: it may only export).
	// [Hub.Review] calls it again.
	Rights func(*auth.Identity) *plan.Rights
	// Devices is the registry of invited edges. It may be nil.
	Devices auth.Devices
	// Admit returns an error to refuse an authenticated edge (nil: all are admitted). [Hub.Review]
	// calls it again.
	Admit func(*auth.Identity) error
	// Respond handles an edge's requests that no service has registered. It may be nil.
	Respond func(ctx context.Context, id *auth.Identity, topic string, data []byte) ([]byte, error)
	// Services register further services with the session of each edge that has logged in. The hub
	// may still refuse the edge, so their work begins in [session.Service.Start].
	Services []func(*session.Session, *auth.Identity)
	// Describe adds what the services know about a connected edge to the fleet view. It may be nil.
	Describe func(*auth.Identity, *fleet.Edge)
	// Limits returns an account's limits (nil: no limits). [Hub.Review] calls it again.
	Limits func(ctx context.Context, account string) Limits
	// MostUsed returns the highest count of the monthly budget that an edge, or the hardware that it has
	// replaced, has reported. It may block, and may be nil.
	MostUsed func(context.Context, *auth.Identity) fleet.Use
	// CountOlder returns the sum of [Hub.CountOlder] over all nodes of the cluster. It is nil for a
	// single hub.
	CountOlder func(Seniority) int
	// Obstacles returns what keeps this node from serving those streams to an edge. Without streams
	// it must not wait, and id may be nil. It is nil for a single hub.
	Obstacles func(ctx context.Context, id *auth.Identity, streams []string) Obstacles
	// Copied is called when an edge has left because a copy of its store exports too. It may be nil.
	Copied func(*auth.Identity)
	// Observe is called when a connection has begun, and when it has ended. It may be nil.
	Observe   func(*Connection)
	Transport transport.Transport // nil: QUIC
	TCP       *tcp.Transport      // nil: no TCP
	Log       *slog.Logger
}

// defaultMaxEdges is the default of HubConfig.MaxEdges.
const defaultMaxEdges = 10000

// login is the key of an edge's connection. It includes the account, so the same device key in two
// accounts gives two independent edges.
type login struct{ account, edge string }

// Hub is the listening side of links.
type Hub struct {
	conf     HubConfig
	opts     HubOptions // the options with defaults applied; use the field conf instead of opts.Config
	log      *slog.Logger
	verifier *auth.Verifier
	certs    *auth.Certificates

	addr     net.Addr
	listener transport.Listener    // after Start, only the goroutine that accepts uses it
	tcp      []transport.Listener  // constant after Start
	tcpErr   error                 // why tcp is empty although TCP is on; constant after Start
	down     atomic.Pointer[error] // why the hub is not listening; nil while it is

	restarting atomic.Bool // see Restarting

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
	large  *transfer.Budget

	pendingLogins *pending.Set // connections that have not logged in
	queue         *handshakeQueue
	refused       atomic.Uint64
	distrusted    atomic.Int64 // see LastDistrusted

	mu           sync.Mutex
	edges        map[login]*edgeConn
	index        connIndex            // of edges
	ended        map[login]fleet.Edge // see FleetAndEnded
	perAccount   map[string]int       // number of edges by account
	turns        turns
	nodes        []byte // the URLs of the cluster's nodes, as sent to edges; nil: not known yet
	err          string
	errTime      time.Time
	logged       map[string]*refusals   // logged refusals by peer
	refusedEdges map[string]refusedEdge // refused edges whose device key was verified, by that key
}

// NewHub checks the configuration, loads (or generates) the certificate and
// returns a hub that does not listen yet.
func NewHub(o HubOptions) (*Hub, error) {
	c := o.Config
	c.Timing.defaults()
	if c.MaxMessage <= 0 {
		c.MaxMessage = DefaultMaxMsg
	}
	if c.MaxEdges <= 0 {
		c.MaxEdges = defaultMaxEdges
	}
	h := &Hub{
		conf:          c,
		opts:          o,
		log:           cmp.Or(o.Log, slog.New(slog.DiscardHandler)),
		large:         transfer.NewBudget(c.MaxMessage),
		edges:         map[login]*edgeConn{},
		index:         newConnIndex(),
		perAccount:    map[string]int{},
		logged:        map[string]*refusals{},
		pendingLogins: pending.NewSet(maxPendingLogins, pendingGrace),
		ended:         map[login]fleet.Edge{},
		queue:         newHandshakeQueue(maxHandshakes, c.Timing.Attempt),
	}
	if o.CountOlder == nil {
		h.opts.CountOlder = h.CountOlder
	}
	if o.MostUsed == nil {
		h.opts.MostUsed = func(context.Context, *auth.Identity) fleet.Use { return fleet.Use{} }
	}
	if o.Transport == nil {
		h.opts.Transport = &quic.Transport{Log: h.log}
	}
	var err error
	if h.verifier, err = auth.NewVerifier(c.Users, c.NKeys, o.Devices, o.Login); err != nil {
		return nil, err
	}
	h.verifier.Rights = o.Rights
	if h.certs, err = auth.LoadCertificates(&c.TLS, c.Clustered, h.log); err != nil {
		return nil, fmt.Errorf("link: %w", err)
	}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	return h, nil
}

// silence returns the hub's idle timeout. It is just under a minute by default, so that operators
// see a lost edge within that time. The edge gives up earlier.
func (h *Hub) silence() time.Duration { return h.conf.Timing.silence() - h.conf.Timing.Ping/5 }

// Fingerprint returns the certificate's fingerprint, for an edge to pin.
func (h *Hub) Fingerprint() string { return h.certs.Fingerprint() }

// greet serves a new connection if the limit on pending logins allows it.
func (h *Hub) greet(conn transport.Conn) {
	away := func() {
		h.refused.Add(1)
		conn.Close(&frame.Error{Code: frame.CodeBusy, Text: "too many connections at once, try again later"})
	}
	peer := conn.RemoteAddr()
	if known, ok := h.pendingLogins.Add(peer, func() { go away() }); ok {
		h.serve(conn, func() { known(); h.queue.leave(peer) })
		return
	}
	away()
}

const (
	// maxPendingLogins bounds the connections that have not logged in.
	maxPendingLogins = 256
	// pendingGrace is how long a connection that has not logged in yet cannot be evicted by newer
	// connections from the same address.
	pendingGrace = 2 * time.Second
)

// Pins returns the fingerprints of the hub's current and next certificate.
func (h *Hub) Pins() []string { return h.certs.Pins() }

// MergeKeyring merges this node's generated certificates with shared, the cluster's keyring, which
// is nil if the cluster has none yet. If this node has something to add, the caller must store the
// result as the cluster's keyring. Otherwise the result is nil, and the hub presents the cluster's
// certificates from now on. Calls must not overlap. Keyrings contain private keys.
func (h *Hub) MergeKeyring(shared []byte) (update []byte, err error) {
	update, changed, err := h.certs.Merge(shared)
	if changed {
		h.log.Info("this node presents the cluster's certificate to edges", "certificate", h.Fingerprint())
		pins := h.certs.Announcement()
		h.eachWelcomed(func(c *edgeConn) { c.Notify(auth.TopicCertificates, pins) })
	}
	return update, err
}

// Notify tells all connected edges of an operator's change. Like a plan, it waits for no budget. Edges that
// connect later must request the data themselves.
func (h *Hub) Notify(topic string, data []byte) {
	h.eachWelcomed(func(c *edgeConn) { c.NotifyNow(topic, data) })
}

func (h *Hub) eachWelcomed(fn func(*edgeConn)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, c := range h.edges {
		if c.welcomed {
			fn(c)
		}
	}
}

// conns returns the connected edges, in no order.
func (h *Hub) conns() []*edgeConn {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Collect(maps.Values(h.edges))
}
