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

	"petiole/internal/pending"
	"petiole/sync/auth"
	"petiole/sync/carrier"
	"petiole/sync/carrier/quic"
	"petiole/sync/frame"
	"petiole/sync/session"
	"petiole/sync/transfer"
)

// HubOptions are what a Hub is made of.
type HubOptions struct {
	Config   HubConfig
	Sink     transfer.Sink
	Software string // version for display
	// Login decides about edges with credentials (nil: none is let in). It is asked again by
	// [Hub.Review], and when the Grant expires. Its error is what the edge is told.
	Login func(context.Context, *auth.Pass) (*auth.Grant, error)
	// Devices knows the edges that were invited (nil: there are none).
	Devices auth.Devices
	// Admit returns why an edge that has proven who it is may not be connected now, and nil
	// if it may (nil: all may). See [Hub.Review].
	Admit func(*auth.Identity) error
	// Respond handles an edge's requests that no service has registered. It may be nil.
	Respond func(ctx context.Context, id *auth.Identity, topic string, data []byte) ([]byte, error)
	// Services register further services with the session of each edge that has logged in. The hub
	// may still refuse the edge, so their work begins in [session.Service.Start].
	Services []func(*session.Session, *auth.Identity)
	// Limits returns those of an account (nil: there are none). [Hub.Review] asks again.
	Limits func(ctx context.Context, account string) Limits
	// CountOlder adds up [Hub.CountOlder] of all nodes (nil: this hub is alone).
	CountOlder func(Seniority) int
	// Observe is called when a connection has begun, and when it has ended. It may be nil.
	Observe func(*Connection)
	Carrier carrier.Carrier // nil: QUIC
	Log     *slog.Logger
}

// defaultMaxEdges is the default of HubConfig.MaxEdges.
const defaultMaxEdges = 10000

// login is what a connection of an edge is found by. What happens in one account concerns
// no other, not even if somebody has the same device key in both.
type login struct{ account, edge string }

// Hub is the listening side of links.
type Hub struct {
	conf     HubConfig
	opts     HubOptions // with defaults; conf replaces its Config
	log      *slog.Logger
	verifier *auth.Verifier
	certs    *auth.Certificates

	addr     net.Addr
	listener carrier.Listener      // after Start, only the goroutine that accepts uses it
	down     atomic.Pointer[error] // see Err

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
	large  *transfer.Budget

	strangers *pending.Set // connections that have not logged in
	refused   atomic.Uint64

	mu         sync.Mutex
	edges      map[login]*edgeConn
	perAccount map[string]int // counts edges
	nodes      []byte         // see SetNodes; nil: not known yet
	err        string
	errTime    time.Time
	logged     map[string]*refusals  // by whose they were
	turned     map[string]turnedAway // why edges were not let in that have proved who they are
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
		conf: c, opts: o, log: cmp.Or(o.Log, slog.New(slog.DiscardHandler)), large: transfer.NewBudget(c.MaxMessage),
		edges: map[login]*edgeConn{}, perAccount: map[string]int{}, logged: map[string]*refusals{}, strangers: pending.NewSet(maxStrangers, strangerGrace),
	}
	if o.CountOlder == nil {
		h.opts.CountOlder = h.CountOlder
	}
	if o.Carrier == nil {
		h.opts.Carrier = &quic.Carrier{Log: h.log}
	}
	var err error
	if h.verifier, err = auth.NewVerifier(c.Users, c.NKeys, o.Devices, o.Login); err != nil {
		return nil, err
	}
	if h.certs, err = auth.LoadCertificates(&c.TLS, c.Clustered, h.log); err != nil {
		return nil, fmt.Errorf("link: %w", err)
	}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	return h, nil
}

// silence is after how long without a packet an edge is gone. People are to see that within a
// minute, and the edge has given up earlier.
func (h *Hub) silence() time.Duration { return h.conf.Timing.silence() - h.conf.Timing.Ping/5 }

// Fingerprint returns the certificate's fingerprint, for an edge to pin.
func (h *Hub) Fingerprint() string { return h.certs.Fingerprint() }

// greet serves a connection if there is room for another stranger.
func (h *Hub) greet(conn carrier.Conn) {
	away := func() {
		h.refused.Add(1)
		conn.Close(&frame.Error{Code: frame.CodeBusy, Text: "too many connections at once, try again later"})
	}
	if known, ok := h.strangers.Add(conn.RemoteAddr(), func() { go away() }); ok {
		h.serve(conn, known)
		return
	}
	away()
}

const (
	// maxStrangers bounds the connections that have not logged in.
	maxStrangers = 256
	// strangerGrace is how long one of them keeps its place against others of its address.
	strangerGrace = 2 * time.Second
)

// Pins returns the fingerprints of the certificates that the hub shows to edges that trust
// them, now and later.
func (h *Hub) Pins() []string { return h.certs.Pins() }

// MergeKeyring takes the cluster's keyring, nil if it has none yet. If this node has something to
// add, the result has to replace the cluster's. Otherwise the result is nil, and the hub presents the
// cluster's certificates from now on. Calls must not overlap. Keyrings contain private keys.
func (h *Hub) MergeKeyring(shared []byte) (update []byte, err error) {
	update, changed, err := h.certs.Merge(shared)
	if changed {
		h.log.Info("this node presents the cluster's certificate to edges", "certificate", h.Fingerprint())
		h.Notify(auth.TopicCertificates, h.certs.Announcement())
	}
	return update, err
}

// Notify sends a notice to all connected edges, and does not wait for them. Other edges have to
// ask when they connect.
func (h *Hub) Notify(topic string, data []byte) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, c := range h.edges {
		if c.welcomed {
			c.Notify(topic, data)
		}
	}
}

// conns returns the connected edges, in no order.
func (h *Hub) conns() []*edgeConn {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Collect(maps.Values(h.edges))
}
