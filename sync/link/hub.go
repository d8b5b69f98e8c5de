package link

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"petiole/internal/pending"
	"petiole/sync/frame"
)

// HubOptions are what a Hub is made of.
type HubOptions struct {
	Config   HubConfig
	Sink     Sink
	Software string // version for display
	// Login decides about edges with credentials (nil: none is let in). It is asked again by
	// [Hub.Review], and when the Grant expires. Its error is what the edge is told.
	Login func(context.Context, *Pass) (*Grant, error)
	// Devices knows the edges that were invited (nil: there are none).
	Devices Devices
	// Admit returns why an edge that has proven who it is may not be connected now, and nil
	// if it may (nil: all may). See [Hub.Review].
	Admit func(*Identity) error
	// Answer answers what an edge asks beside exports (nil: nothing does).
	Answer func(ctx context.Context, id *Identity, about string, data []byte) ([]byte, error)
	// Limits returns those of an account (nil: there are none). [Hub.Review] asks again.
	Limits func(ctx context.Context, account string) Limits
	// CountOlder adds up [Hub.CountOlder] of all nodes (nil: this hub is alone).
	CountOlder func(Seniority) int
	// Observe is called when a connection has begun, and when it has ended. It may be nil.
	Observe func(*Connection)
	Listen  ListenFunc
	Log     *slog.Logger
}

// Limits of a hub.
const (
	defaultMaxEdges = 10000
	largePerEdge    = 2 // memory for messages beyond a frame, in the largest ones: of an edge
	largeInAll      = 8 // the same, of all edges
	drainTimeout    = 5 * time.Second

	// Receive windows. What a stranger can make the hub hold is bounded by
	// the initial ones: they grow only as data is read. That of a connection is
	// larger than that of a stream at any time, or an export that waits for room
	// at the hub would hold up all others, and the control stream.
	hubInitialStream = 256 << 10
	hubInitialWindow = 512 << 10
	hubStreamWindow  = 8 << 20
	hubConnWindow    = 16 << 20
)

// login is what a connection of an edge is found by. What happens in one account concerns
// no other, not even if somebody has the same device key in both.
type login struct{ account, edge string }

// Hub is the listening side of links.
type Hub struct {
	conf     HubConfig
	sink     Sink
	software string
	login    func(context.Context, *Pass) (*Grant, error)
	admit    func(*Identity) error
	answer   func(context.Context, *Identity, string, []byte) ([]byte, error)
	log      *slog.Logger
	verifier *verifier
	certs    *identity

	limits     func(context.Context, string) Limits
	countOlder func(Seniority) int
	observe    func(*Connection)

	listen   ListenFunc
	addr     net.Addr
	listener                       // after Start, only the goroutine that accepts uses it
	down     atomic.Pointer[error] // see Err

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
	large  parts

	strangers *pending.Set // connections that have not logged in
	refused   atomic.Uint64

	mu         sync.Mutex
	edges      map[login]*edgeConn
	perAccount map[string]int // counts edges
	nodes      *frame.Ask     // see SetNodes; nil: not known yet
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
		conf: c, sink: o.Sink, software: o.Software, login: o.Login, admit: o.Admit, answer: o.Answer, listen: o.Listen, log: o.Log,
		edges: map[login]*edgeConn{}, logged: map[string]*refusals{}, strangers: pending.NewSet(maxStrangers, strangerGrace),
		limits: o.Limits, countOlder: o.CountOlder, observe: o.Observe, perAccount: map[string]int{},
	}
	if h.countOlder == nil {
		h.countOlder = h.CountOlder
	}
	h.large.max = largeInAll * h.largest()
	if h.log == nil {
		h.log = slog.New(slog.DiscardHandler)
	}
	var err error
	if h.verifier, err = newVerifier(&c, o.Devices); err != nil {
		return nil, err
	}
	if h.certs, err = loadIdentity(&c.TLS, c.Clustered, h.log); err != nil {
		return nil, fmt.Errorf("link: %w", err)
	}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	return h, nil
}

// silence is after how long without a packet an edge is gone. People are to see that within a
// minute, and the edge has given up earlier.
func (h *Hub) silence() time.Duration { return h.conf.Timing.silence() - h.conf.Timing.Ping/5 }

// largest returns the most octets that a batch with one message has: what it adds to
// the message is less than two frames.
func (h *Hub) largest() int64 { return int64(h.conf.MaxMessage) + 2*frame.MaxFrame }

// Fingerprint returns the certificate's fingerprint, for an edge to pin.
func (h *Hub) Fingerprint() string { return h.certs.Fingerprint() }

// greet serves a connection if there is room for another stranger.
func (h *Hub) greet(conn *quic.Conn) {
	away := func() {
		h.refused.Add(1)
		closeWith(conn, &frame.Error{Code: frame.CodeBusy, Text: "too many connections at once, try again later"})
	}
	if known, ok := h.strangers.Add(conn.RemoteAddr(), func() { go away() }); ok {
		h.serve(conn, known)
		return
	}
	away()
}

// Status returns a snapshot.
func (h *Hub) Status() HubStatus {
	now, print := time.Now(), h.Fingerprint()
	h.mu.Lock()
	st := HubStatus{Fingerprint: print, Refused: h.refused.Load(), LastError: h.err, ErrorTime: h.errTime}
	conns := make([]*edgeConn, 0, len(h.edges))
	for _, c := range h.edges {
		conns = append(conns, c)
	}
	h.mu.Unlock()
	if h.addr != nil {
		st.Addr = h.addr.String()
	}
	if err := h.Err(); err != nil {
		st.Down = err.Error()
	}
	slices.SortFunc(conns, func(a, b *edgeConn) int {
		return cmp.Or(cmp.Compare(a.id.EdgeID, b.id.EdgeID), cmp.Compare(a.id.Account, b.id.Account))
	})
	st.Edges = make([]EdgeConn, 0, len(conns))
	for _, c := range conns {
		e := EdgeConn{
			EdgeID: c.id.EdgeID, Name: c.id.Name, User: c.id.User, Account: c.id.Account, Version: c.hello.Software,
			Addr: c.id.Addr, Since: c.since, RTT: c.conn.ConnectionStats().SmoothedRTT, Exports: []EdgeExport{},
		}
		c.mu.Lock()
		for _, in := range c.offers {
			e.Exports = append(e.Exports, in.status(now))
		}
		c.mu.Unlock()
		slices.SortFunc(e.Exports, func(a, b EdgeExport) int {
			return cmp.Or(cmp.Compare(a.To, b.To), cmp.Compare(a.Label(), b.Label()))
		})
		st.Edges = append(st.Edges, e)
	}
	st.findNamesakes()
	return st
}

const (
	// maxStrangers bounds the connections that have not logged in.
	maxStrangers = 256
	// strangerGrace is how long one of them keeps its place against others of its address.
	strangerGrace = 2 * time.Second
)
