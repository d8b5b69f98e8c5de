package page

import (
	"cmp"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

const (
	guessesAtOnce = 8
	guessTime     = 10 * time.Second // after which there is one more
	maxGuessers   = 10_000
)

// guesses bounds how often a login may be tried from one place. The zero value is ready.
type guesses struct {
	mu sync.Mutex
	by map[netip.Prefix]*rate.Limiter
}

// place is what counts as one: an IPv6 network belongs to one customer.
func place(ip string) netip.Prefix {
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
func (g *guesses) take(ip string, now time.Time) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	p := place(ip)
	l := g.by[p]
	if l == nil {
		if len(g.by) >= maxGuessers {
			for p, l := range g.by {
				if l.TokensAt(now) >= guessesAtOnce {
					delete(g.by, p)
				}
			}
		}
		if len(g.by) >= maxGuessers {
			p = netip.Prefix{} // the rest have one bound in common
		}
		if l = g.by[p]; l == nil {
			l = rate.NewLimiter(rate.Every(guessTime), guessesAtOnce)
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
func (g *guesses) refund(ip string, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if l := cmp.Or(g.by[place(ip)], g.by[netip.Prefix{}]); l != nil {
		l.ReserveN(now, -1)
	}
}

// forgive forgets the attempts of somebody who has logged in.
func (g *guesses) forgive(ip string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.by, place(ip))
}
