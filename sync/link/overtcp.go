package link

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/internal/base/httpproxy"
	"petiole/internal/base/retry"
	"petiole/sync/auth"
	"petiole/sync/internal/display"
	"petiole/sync/transport"
	"petiole/sync/transport/tcp"
)

// QUIC goes first. TCP connects a little later, and begins TLS only if QUIC has still not answered.
// So where UDP works, the hub does no second handshake.

// webPort is the TCP port that the edge tries beside the hub's own, because most networks permit it.
const webPort = "443"

// maxTunnels bounds the unanswered requests to a proxy on one route. Some proxies keep a thread for
// each until their own connect times out.
const maxTunnels = 2

// route is one way to reach a target over TCP.
type route struct {
	port  string
	proxy *httpproxy.Proxy // nil: direct

	tunnels, handshakes chan struct{} // semaphores for the attempts at these steps

	mu          sync.Mutex
	problem     string        // why the last attempt failed
	useless     bool          // the last attempt was left out, because the hub is local or has no address
	backoff     retry.Backoff // the current pause after a lasting failure
	next        time.Time     // earliest next attempt
	spared      retry.Backoff // the current pause under a monthly budget; see spare
	sparedUntil time.Time
}

// newTarget returns the target for a URL of the hub, with its routes over TCP.
func (e *Edge) newTarget(url string) (*target, error) {
	t, err := newTarget(url, &e.conf.TLS)
	if err != nil || e.tcp == nil || e.conf.Transport == transport.QUIC {
		return t, err
	}
	var proxy *httpproxy.Proxy
	if e.conf.Proxy.Serves(t.host(), t.port()) {
		proxy = e.conf.Proxy
	}
	for _, port := range slices.Compact([]string{t.port(), webPort}) {
		t.routes = append(t.routes, &route{
			port:       port,
			proxy:      proxy,
			tunnels:    make(chan struct{}, maxTunnels),
			handshakes: make(chan struct{}, 1),
		})
	}
	return t, nil
}

func (r *route) String() string {
	if r.proxy != nil {
		return fmt.Sprintf("TCP port %s through proxy %s", r.port, r.proxy.Addr)
	}
	return "TCP port " + r.port
}

// acquire takes a place in a semaphore if one is free.
func acquire(semaphore chan struct{}) bool {
	select {
	case semaphore <- struct{}{}:
		return true
	default:
		return false
	}
}

// routeError is a failure of a route that says nothing about the hub. So it delays no other attempt.
type routeError struct{ error }

// dialTCP connects to t by one route. If patient is set, QUIC has precedence, and dialTCP calls
// dialQUIC once the hub is known to listen. It returns errOvertaken if it makes no attempt.
func (e *Edge) dialTCP(ctx context.Context, t *target, r *route, patience time.Duration, patient bool, dialQUIC func()) (*dialed, error) {
	r.mu.Lock()
	paused := time.Until(r.next) > 0 || time.Until(r.sparedUntil) > 0
	r.mu.Unlock()
	if paused {
		return nil, errOvertaken
	}
	if e.conf.Transport == transport.TCP && r == t.routes[0] {
		e.countAttempt()
	}
	began, timing := time.Now(), &e.conf.Timing
	sock, err := e.openRoute(ctx, t, r, patience)
	if err != nil {
		return nil, e.routeFailed(ctx, r, err)
	}
	if !acquire(r.handshakes) {
		sock.Close()
		return nil, errOvertaken
	}
	defer func() { <-r.handshakes }()
	if !e.precedence.claim(t) {
		sock.Close()
		return nil, errOvertaken
	}
	defer e.precedence.release(t)
	yield := func() { // QUIC's success ends ctx
		if patient && t.race.answered() {
			retry.Sleep(ctx, timing.Attempt/2)
		}
	}
	if patient {
		dialQUIC()
		lead := min(max(timing.quicLead(), time.Since(began)*3/2), timing.Attempt/3)
		retry.Sleep(ctx, max(lead, e.precedence.left()/2)) // the system accepts at once, however busy the hub is
	}
	yield()
	conn, err := tcp.Client(ctx, sock, transport.Options{
		TLS:       e.tlsConfig(t),
		Handshake: timing.Attempt * 2,
		Idle:      timing.tcpSilence(),
		KeepAlive: e.ownKeepAlive(transport.TCP),
	})
	switch cert, untrusted := errors.AsType[*auth.CertError](err); {
	case err == nil:
		yield()
		r.worked()
		return &dialed{Conn: conn, t: t, route: r}, nil
	case untrusted && r.proxy == nil && r.port == t.port():
		return nil, err
	case untrusted:
		err = fmt.Errorf("%w (its certificate is %s)", tcp.ErrForeign, cert.Actual)
	}
	return nil, e.routeFailed(ctx, r, err)
}

// routeFailed records the failure of an attempt, and returns the error to report.
func (e *Edge) routeFailed(ctx context.Context, r *route, cause error) error {
	err := r.failed(ctx, &e.conf.Timing, cause)
	if r.proxy != nil && e.metered() && !errors.Is(err, errOvertaken) && !errors.Is(cause, errNoProxy) {
		r.spare(e.conf.Timing.Reconnect)
	}
	return err
}

// spare pauses a route through a proxy, for twice as long each time. A request to a proxy costs as much
// as ten connects, and seven times that with TLS.
func (r *route) spare(unit time.Duration) {
	most := 30 * unit
	if r.proxy.Secure() {
		most *= 7
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sparedUntil = time.Now().Add(r.spared.Next(unit, most))
}

// endSparing ends that pause.
func (r *route) endSparing() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sparedUntil = time.Time{}
}

// openRoute returns a socket that leads to the hub. A direct connect gives up after patience.
func (e *Edge) openRoute(ctx context.Context, t *target, r *route, patience time.Duration) (net.Conn, error) {
	hub := net.JoinHostPort(t.host(), r.port)
	if r.proxy != nil {
		return e.tunnel(ctx, r, hub)
	}
	ctx, cancel := context.WithTimeout(ctx, e.conf.Timing.Attempt)
	defer cancel()
	addr, err := e.resolve(ctx, hub)
	useless := r.port != t.port() && (err != nil || httpproxy.Local(addr.Addr())) // no firewall lies between two programs of one machine
	r.mu.Lock()
	r.useless = useless
	r.mu.Unlock()
	if useless {
		return nil, errOvertaken
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel = context.WithTimeout(ctx, patience)
	defer cancel()
	return e.tcp.Open(ctx, net.JoinHostPort(addr.Addr().Unmap().String(), r.port))
}

// briefly returns the cause of a socket's error without the addresses, which change.
func briefly(err error) string {
	op, ok := errors.AsType[*net.OpError](err)
	switch {
	case !ok:
		return err.Error()
	case op.Timeout():
		return "no answer"
	}
	return strings.TrimPrefix(op.Err.Error(), "connect: ")
}

// worked clears the route's failure.
func (r *route) worked() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.problem, r.backoff, r.spared = "", 0, 0
}

// failed records the failure of an attempt. It pauses the route if that is a refusal.
func (r *route) failed(ctx context.Context, timing *Timing, err error) error {
	if ctx.Err() != nil || errors.Is(err, errOvertaken) {
		return errOvertaken
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	lasting := errors.Is(err, tcp.ErrForeign)
	switch refusal, refused := errors.AsType[*httpproxy.Error](err); {
	case refused && refusal.General: // the proxyGate keeps the pause
		r.problem, r.backoff = err.Error(), retry.Backoff(timing.RetryMin)
	case refused:
		lasting, r.problem = refusal.Lasting, err.Error()
		r.next = time.Now().Add(timing.Reconnect / 2)
	case lasting && r.proxy != nil:
		r.problem = fmt.Sprintf("%s: %v; a proxy that inspects TLS cannot carry the link, so exempt the hub from that", r, err)
	case lasting:
		r.problem = fmt.Sprintf("%s: %v; another server listens there, or a firewall inspects TLS", r, err)
	case errors.Is(err, errNoProxy):
		r.problem = err.Error()
	default:
		r.problem = fmt.Sprintf("%s: %s", r, briefly(err))
	}
	if lasting {
		r.next = time.Now().Add(r.backoff.Next(timing.RetryMin, timing.RetryMax))
	}
	return &routeError{err}
}

// tcpOutlook reports whether some route has not failed, and so may still link. lasting says that a
// failure will not pass by itself: a proxy forbids a route, or another server answers.
func (t *target) tcpOutlook() (hopeful, lasting bool) {
	for _, r := range t.routes {
		r.mu.Lock()
		hopeful = hopeful || r.problem == "" && !r.useless
		lasting = lasting || r.backoff > 0
		r.mu.Unlock()
	}
	return hopeful, lasting
}

// tcpProblems says why the target's routes fail, or returns "".
func (t *target) tcpProblems() string {
	var all []string
	for _, r := range t.routes {
		r.mu.Lock()
		if r.problem != "" && !slices.Contains(all, r.problem) {
			all = append(all, r.problem)
		}
		r.mu.Unlock()
	}
	return display.Readable(strings.Join(all, ". "))
}

// topicTransport is the notice by which an edge tells the hub why it uses TCP, or what slows its transport down.
const topicTransport = "carrier"

// topicStalls is the notice by which an edge tells the hub that it has the obstacle stallingTCP.
const topicStalls = "stalls"

// stallingTCP is the obstacle of a young connection whose predecessors have stalled; see breaks.
const stallingTCP = "TCP connections stall soon after their handshake, as on a path that drops large packets: raise its MTU, or let its routers clamp TCP's segment size"

// maxTransportReason bounds the notice of topicTransport, in bytes.
const maxTransportReason = 400

// transportReason says why and how the connection uses TCP. If cause is not empty, it adds that lost packets
// slow the link down, and why that lasts. It returns "" for QUIC without a cause.
func (s *uplink) transportReason(cause string) string {
	const slowed = "; lost packets slow the backlog down: "
	if s.d.route == nil {
		if cause == "" {
			return ""
		}
		return "QUIC" + slowed + cause
	}
	reason := s.whyTCP()
	if s.e.tcp.Small.Load() {
		reason += "; with small packets, because large ones have stalled: check the path's MTU"
	}
	// A system that hides its losses from the program has no BBR either, so QUIC's limit still holds.
	if l := s.d.lossy; cause == "" && l != nil && l.end == "edge" && runtime.GOOS != "linux" {
		cause = l.cause()
	}
	if cause != "" {
		reason += slowed + cause
	}
	return reason
}

func (s *uplink) whyTCP() string {
	r := s.d.route
	switch {
	case s.e.conf.Transport == transport.TCP:
		return fmt.Sprintf("%s, as link { carrier } says", r)
	case s.d.narrow:
		return fmt.Sprintf("%s, because the path drops QUIC's large packets", r)
	case s.d.lossy != nil:
		return fmt.Sprintf("%s until the backlog has crossed, because lost packets slow QUIC down", r)
	case s.e.avoidsQUIC() > 0:
		return fmt.Sprintf("%s, because QUIC connections fall silent after their handshake", r)
	}
	return fmt.Sprintf("%s, because QUIC to UDP port %s got no answer", r, s.d.t.port())
}

// transportReason returns what the edge has said about its transport.
func (c *edgeConn) transportReason() string {
	if why := c.reason.Load(); why != nil {
		return *why
	}
	return ""
}
