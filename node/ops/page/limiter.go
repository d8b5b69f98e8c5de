package page

import (
	"cmp"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

const (
	loginBurst      = 8
	loginInterval   = 10 * time.Second // time after which one more attempt is allowed
	maxLoginSources = 10_000
	// proxyShares is how many addresses' attempts all clients of a proxy get together. They need a
	// common limit, because a proxy may pass on addresses that a client has made up.
	proxyShares = 8
)

// loginLimiter limits the rate of login attempts from each source address. The zero value is ready
// to use.
type loginLimiter struct {
	shares int // multiplies the limit; 0 means 1

	mu sync.Mutex
	by map[netip.Prefix]*rate.Limiter
}

// sourcePrefix returns the unit that is rate-limited: an IPv4 address, or an IPv6 /64, which
// belongs to one customer.
func sourcePrefix(ip string) netip.Prefix {
	a, err := netip.ParseAddr(ip)
	if err != nil {
		return netip.Prefix{}
	}
	a = a.Unmap()
	bits := a.BitLen()
	if a.Is6() {
		bits = 64
	}
	p, _ := a.WithZone("").Prefix(bits)
	return p
}

// forwardedFor returns the client's address as a proxy on this machine reports it, or "".
func forwardedFor(r *http.Request) string {
	peer, _ := netip.ParseAddrPort(r.RemoteAddr) // an invalid address is no loopback
	list := strings.Join(r.Header.Values("X-Forwarded-For"), ",")
	client, err := netip.ParseAddr(strings.TrimSpace(list[strings.LastIndexByte(list, ',')+1:]))
	if err != nil || !peer.Addr().IsLoopback() {
		return ""
	}
	return client.String()
}

// take counts a login attempt from the address ip. If the rate limit is exceeded, it returns how
// long the client must wait.
func (g *loginLimiter) take(ip string, now time.Time) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	p, shares := sourcePrefix(ip), max(g.shares, 1)
	l := g.by[p]
	if l == nil {
		if len(g.by) >= maxLoginSources {
			for p, l := range g.by {
				if l.TokensAt(now) >= float64(l.Burst()) {
					delete(g.by, p)
				}
			}
		}
		if len(g.by) >= maxLoginSources {
			p = netip.Prefix{} // when the table is full, all further sources share one limit
		}
		l = g.by[p]
		if l == nil {
			l = rate.NewLimiter(rate.Every(loginInterval)*rate.Limit(shares), loginBurst*shares)
			if g.by == nil {
				g.by = make(map[netip.Prefix]*rate.Limiter)
			}
			g.by[p] = l
		}
	}
	r := l.ReserveN(now, 1)
	wait := r.DelayFrom(now)
	if wait > 0 {
		r.CancelAt(now)
	}
	return wait
}

// refund undoes one call of take, so that this login attempt does not count towards the limit.
// Earlier failures still count, or a viewer could log in between guesses at an admin's password.
func (g *loginLimiter) refund(ip string, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if l := cmp.Or(g.by[sourcePrefix(ip)], g.by[netip.Prefix{}]); l != nil {
		l.ReserveN(now, -1)
	}
}
