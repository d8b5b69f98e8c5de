package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
	"golang.org/x/time/rate"

	"petiole/internal/fleet"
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
	Listen ListenFunc
	Log    *slog.Logger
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

	listen ListenFunc
	sock   net.PacketConn
	tr     *quic.Transport
	ln     *quic.Listener

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
	large  parts

	lobby   *lobby
	refused atomic.Uint64

	mu      sync.Mutex
	edges   map[login]*edgeConn
	nodes   *frame.Ask // see SetNodes; nil: not known yet
	err     string
	errTime time.Time
	logged  map[string]*refusals   // by whose they were
	turned  map[string]fleet.Error // why edges were not let in that have proved who they are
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
		edges: map[login]*edgeConn{}, logged: map[string]*refusals{}, lobby: newLobby(maxStrangers),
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

// Start listens. It returns once edges can connect.
func (h *Hub) Start() error {
	addr, err := net.ResolveUDPAddr("udp", h.conf.Listen)
	if err != nil {
		return fmt.Errorf("link: listen on %s: %w", h.conf.Listen, err)
	}
	if h.sock, err = h.listen.open("udp", addr); err != nil {
		return fmt.Errorf("link: %w", err)
	}
	purpose := "stateless reset"
	if h.conf.Clustered { // or one node would hand out resets for another's connections (RFC 9000, section 21.11)
		purpose += " " + h.conf.Name
	}
	reset, err := secret(h.certs.lasting()[0], purpose)
	if err != nil {
		h.sock.Close()
		return err
	}
	token, err := secret(h.certs.lasting()[0], "address token")
	if err != nil {
		h.sock.Close()
		return err
	}
	quietQUIC()
	// When many connect at once they get a Retry, at the price of a round trip. That keeps
	// forged addresses out, and has each edge choose one of its attempts (see rivals).
	limit := rate.NewLimiter(10, 50)
	h.tr = &quic.Transport{
		Conn:                h.sock,
		ConnectionIDLength:  8,
		StatelessResetKey:   (*quic.StatelessResetKey)(&reset),
		TokenGeneratorKey:   (*quic.TokenGeneratorKey)(&token),
		VerifySourceAddress: func(net.Addr) bool { return !limit.Allow() },
	}
	qc := quicConfig(&h.conf.Timing)
	qc.HandshakeIdleTimeout = helloTimeout
	qc.MaxIdleTimeout = h.silence()
	qc.KeepAlivePeriod = 0 // the edges' pings are enough
	qc.InitialStreamReceiveWindow = hubInitialStream
	qc.MaxStreamReceiveWindow = hubStreamWindow
	qc.InitialConnectionReceiveWindow = hubInitialWindow
	qc.MaxConnectionReceiveWindow = hubConnWindow
	qc.MaxIncomingStreams = 1
	qc.MaxIncomingUniStreams = frame.MaxOffers
	if h.ln, err = h.tr.Listen(h.certs.config(), qc); err != nil {
		h.tr.Close()
		h.sock.Close()
		return fmt.Errorf("link: %w", err)
	}
	tellBuffers(h.log, slog.LevelWarn, h.sock)
	h.log.Info("waiting for edges", "addr", h.Addr().String(), "certificate", h.Fingerprint())
	if len(h.conf.Users) == 0 && len(h.conf.NKeys) == 0 && h.login == nil && h.verifier.devices == nil {
		h.log.Warn("no edge may connect: neither users nor nkeys are configured for the link")
	}
	h.wg.Add(1)
	go h.accept()
	return nil
}

// silence is after how long without a packet an edge is gone. People are to see that within a
// minute, and the edge has given up earlier.
func (h *Hub) silence() time.Duration { return h.conf.Timing.silence() - h.conf.Timing.Ping/5 }

// largest returns the most octets that a batch with one message has: what it adds to
// the message is less than two frames.
func (h *Hub) largest() int64 { return int64(h.conf.MaxMessage) + 2*frame.MaxFrame }

// Addr returns the UDP address listened on.
func (h *Hub) Addr() net.Addr {
	addr := h.sock.LocalAddr()
	// A socket for all addresses is one of IPv6 that takes IPv4 too. Who wrote
	// 0.0.0.0 is to find that again.
	if a, ok := addr.(*net.UDPAddr); ok && a.IP.IsUnspecified() && strings.HasPrefix(h.conf.Listen, "0.0.0.0:") {
		return &net.UDPAddr{IP: net.IPv4zero, Port: a.Port}
	}
	return addr
}

// Fingerprint returns the certificate's fingerprint, for an edge to pin.
func (h *Hub) Fingerprint() string { return h.certs.Fingerprint() }

// Close tells the edges that the hub goes away, waits for batches under way
// and stops listening.
func (h *Hub) Close() error {
	h.cancel()
	if h.ln == nil {
		return nil
	}
	h.ln.Close()
	h.wg.Wait()
	err := h.tr.Close()
	if cerr := h.sock.Close(); err == nil && !errors.Is(cerr, net.ErrClosed) {
		err = cerr
	}
	return err
}

func (h *Hub) accept() {
	defer h.wg.Done()
	for {
		conn, err := h.ln.Accept(h.ctx)
		if err != nil {
			return // closed
		}
		h.wg.Add(1)
		go func() {
			defer h.wg.Done()
			h.greet(conn)
		}()
	}
}

// greet serves a connection if there is room for another stranger.
func (h *Hub) greet(conn *quic.Conn) {
	away := func() {
		h.refused.Add(1)
		closeWith(conn, &frame.Error{Code: frame.CodeBusy, Text: "too many connections at once, try again later"})
	}
	if g := h.lobby.enter(conn.RemoteAddr(), func() { go away() }); g != nil {
		h.serve(conn, sync.OnceFunc(func() { h.lobby.leave(g) }))
		return
	}
	away()
}

// refusals are those of one peer that have been logged in the last hour.
type refusals struct {
	since time.Time
	kinds map[uint64]struct{} // hashes: they may hold what the peer has said
}

// Whoever is refused chooses much of what there is to say of it. So what is logged
// of one peer, and what is remembered of that, is limited in number and length.
const (
	maxRefusers  = 4096 // peers that are told apart
	maxKinds     = 32   // lines logged of one peer in an hour
	maxRefusedOf = 512  // octets of a text in such a line
)

// refuse notes a refusal of a peer: an address, or an edge that has proved to be
// it. Each kind is logged once an hour per peer.
func (h *Hub) refuse(peer, kind, what string, args ...any) {
	h.refused.Add(1)
	for i, a := range args {
		if text, ok := a.(string); ok && len(text) > maxRefusedOf {
			args[i] = strings.ToValidUTF8(text[:maxRefusedOf], "") + "…"
		}
	}
	level := slog.LevelDebug
	if h.mayLog(peer, kind, sentence(what, args), time.Now()) {
		level = slog.LevelWarn
	}
	h.log.Log(context.Background(), level, what, args...)
}

// turnAway notes why an edge is not let in that has proved to be it.
func (h *Hub) turnAway(edge, why string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.turned == nil || len(h.turned) >= maxRefusers {
		h.turned = map[string]fleet.Error{}
	}
	h.turned[edge] = fleet.Error{Time: time.Now(), Text: readable(why)}
}

// turnedFor is for how long an edge counts as refused that does not ask again.
const turnedFor = 2*DefaultRetryMax + 10*time.Second

// Refused returns why the edge with that device key is not let in; empty: it is, or does not ask.
func (h *Hub) Refused(edge string) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.turned[edge]; time.Since(r.Time) < turnedFor {
		return r.Text
	}
	return ""
}

// Refusals returns [Hub.Refused] for all edges that are refused.
func (h *Hub) Refusals() map[string]string {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := map[string]string{}
	for edge, r := range h.turned {
		if time.Since(r.Time) < turnedFor {
			all[edge] = r.Text
		}
	}
	return all
}

// mayLog notes a refusal for the status, and says whether it is to be logged.
func (h *Hub) mayLog(peer, kind, text string, now time.Time) bool {
	sum := fnv.New64a()
	_, _ = io.WriteString(sum, kind) // never fails
	h.mu.Lock()
	defer h.mu.Unlock()
	h.err, h.errTime = text, now
	r := h.logged[peer]
	if r == nil || now.Sub(r.since) >= repeatLog {
		if r == nil && len(h.logged) >= maxRefusers {
			clear(h.logged)
		}
		r = &refusals{since: now, kinds: map[uint64]struct{}{}}
		h.logged[peer] = r
	}
	if _, again := r.kinds[sum.Sum64()]; again || len(r.kinds) >= maxKinds {
		return false
	}
	r.kinds[sum.Sum64()] = struct{}{}
	return true
}

// sentence puts what a log line says into one string.
func sentence(what string, args []any) string {
	b := []byte(what)
	for i := 0; i+1 < len(args); i += 2 {
		b = fmt.Appendf(b, " %v=%v", args[i], args[i+1])
	}
	return string(b)
}

// Links returns how many edges are connected.
func (h *Hub) Links() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.edges)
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
	if h.sock != nil {
		st.Addr = h.Addr().String()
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
