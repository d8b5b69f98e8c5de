package page

import (
	"cmp"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

const (
	loginBurst      = 8
	loginInterval   = 10 * time.Second // after which there is one more
	maxLoginSources = 10_000
)

// loginLimiter bounds how often a login may be tried from one place. The zero value is ready.
type loginLimiter struct {
	mu sync.Mutex
	by map[netip.Prefix]*rate.Limiter
}

// sourcePrefix is what counts as one: an IPv6 network belongs to one customer.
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

// take counts an attempt; if there were too many, it returns how long to wait.
func (g *loginLimiter) take(ip string, now time.Time) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	p := sourcePrefix(ip)
	l := g.by[p]
	if l == nil {
		if len(g.by) >= maxLoginSources {
			for p, l := range g.by {
				if l.TokensAt(now) >= loginBurst {
					delete(g.by, p)
				}
			}
		}
		if len(g.by) >= maxLoginSources {
			p = netip.Prefix{} // the rest have one bound in common
		}
		if l = g.by[p]; l == nil {
			l = rate.NewLimiter(rate.Every(loginInterval), loginBurst)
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

// refund takes back one attempt.
func (g *loginLimiter) refund(ip string, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if l := cmp.Or(g.by[sourcePrefix(ip)], g.by[netip.Prefix{}]); l != nil {
		l.ReserveN(now, -1)
	}
}

// reset forgets the attempts of somebody who has logged in.
func (g *loginLimiter) reset(ip string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.by, sourcePrefix(ip))
}
