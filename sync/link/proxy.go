package link

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/httpproxy"
	"petiole/internal/base/retry"
)

// errNoProxy says that the proxy itself is not reached.
var errNoProxy = errors.New("cannot reach proxy")

// proxyGate paces the requests of all routes to the edge's proxy, because a few wrong logins may lock
// its account. Requests take turns, so that a refusal stops those that follow.
type proxyGate struct {
	turn  chan struct{}
	least time.Duration // the shortest pause after a refusal, if it is longer than Timing.RetryMin

	mu      sync.Mutex
	opened  bool  // the proxy has once opened a tunnel
	refusal error // the latest refusal that holds for every route
	backoff retry.Backoff
	next    time.Time // the end of the pause after it
}

// maxProxyPause bounds the pause that a proxy may ask for.
const maxProxyPause = 10 * time.Minute

// tunnel returns a connection to hub through the proxy. During a pause it repeats the refusal.
func (e *Edge) tunnel(ctx context.Context, r *route, hub string) (net.Conn, error) {
	if !acquire(r.tunnels) {
		return nil, errOvertaken
	}
	defer func() { <-r.tunnels }()
	g, timing := &e.proxyGate, &e.conf.Timing
	select {
	case g.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, errOvertaken
	}
	pass := sync.OnceFunc(func() { <-g.turn })
	defer pass()
	defer time.AfterFunc(g.patience(timing, r.proxy), pass).Stop()
	if refusal := g.paused(); refusal != nil {
		return nil, refusal
	}
	ctx, cancel := context.WithTimeout(ctx, timing.Attempt)
	defer cancel()
	sock, err := e.tcp.Open(ctx, r.proxy.Addr) // the proxy resolves the hub's name, which the site's DNS may not know
	if err != nil {
		return nil, fmt.Errorf("%w %s (%s); check its address, and that it runs", errNoProxy, r.proxy.Addr, briefly(err))
	}
	conn, err := r.proxy.Open(ctx, sock, hub)
	g.record(timing, err)
	if err != nil {
		sock.Close()
		return nil, err
	}
	return conn, nil
}

// patience returns how long a request keeps its turn without an answer. The proxy may be waiting for a
// node that is down, or for a directory that checks the login.
func (g *proxyGate) patience(timing *Timing, p *httpproxy.Proxy) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.backoff > 0:
		return timing.Attempt
	case p.HasLogin() && !g.opened:
		return timing.Attempt / 2
	}
	return 2 * timing.Reconnect
}

func (g *proxyGate) paused() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if time.Until(g.next) > 0 {
		return g.refusal
	}
	return nil
}

// record notes the proxy's answer.
func (g *proxyGate) record(timing *Timing, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if refusal, ok := errors.AsType[*httpproxy.Error](err); ok && refusal.General {
		pause := g.backoff.Next(timing.RetryMin, timing.RetryMax)
		g.refusal, g.next = err, time.Now().Add(max(pause, g.least, min(refusal.RetryAfter, maxProxyPause)))
	} else if err == nil {
		g.backoff, g.opened = 0, true
	}
}

// proxyRefusal returns why the proxy refuses all routes to the configured URLs, or "" if it does not.
func (e *Edge) proxyRefusal() string {
	for _, t := range e.targets {
		if len(t.routes) == 0 || slices.ContainsFunc(t.routes, func(r *route) bool { return !r.refusedByProxy() }) {
			return ""
		}
	}
	return e.targets[0].tcpProblems()
}

func (r *route) refusedByProxy() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.proxy != nil && r.backoff > 0
}
