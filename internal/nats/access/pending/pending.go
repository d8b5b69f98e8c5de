// Package pending limits the connections that have not logged in yet, so that idle connections
// cannot lock other clients out of a listener.
package pending

import (
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// Set holds a limited number of connections that have not logged in yet. When it is full, a new
// connection displaces the oldest connection of the remote address that has the most connections.
type Set struct {
	size  int
	grace time.Duration

	mu     sync.Mutex
	byAddr map[netip.Prefix][]*entry // the pending connections of each address, oldest first
	n      int
}

type entry struct {
	from  netip.Prefix
	since time.Time
	evict func()
}

// NewSet returns a set that holds up to size connections. A connection younger than the duration
// grace is evicted only in favour of an address that has fewer connections. That keeps the many
// clients behind one address from constantly evicting each other.
func NewSet(size int, grace time.Duration) *Set {
	return &Set{size: size, grace: grace, byAddr: map[netip.Prefix][]*entry{}}
}

// Add admits a connection, or reports false. The caller calls remove when the connection has logged
// in or ended; further calls do nothing. evict must close the connection without blocking.
func (s *Set) Add(addr net.Addr, evict func()) (remove func(), ok bool) {
	e := &entry{from: source(addr), since: time.Now(), evict: evict}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.n >= s.size {
		most := s.byAddr[e.from]
		for _, list := range s.byAddr {
			if len(list) > len(most) {
				most = list
			}
		}
		oldest := most[0]
		if oldest.from == e.from && e.since.Sub(oldest.since) < s.grace {
			return nil, false
		}
		s.remove(oldest)
		oldest.evict()
	}
	s.byAddr[e.from] = append(s.byAddr[e.from], e)
	s.n++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.remove(e)
	}, true
}

func (s *Set) remove(e *entry) {
	list := s.byAddr[e.from]
	i := slices.Index(list, e)
	if i < 0 {
		return
	}
	s.n--
	if len(list) == 1 {
		delete(s.byAddr, e.from)
	} else {
		s.byAddr[e.from] = slices.Delete(list, i, i+1)
	}
}

// source returns the network prefix that counts as one remote address: a whole IPv4 address, or the
// first 64 bits of an IPv6 address, which usually belong to one customer.
func source(addr net.Addr) netip.Prefix {
	a, ok := addr.(interface{ AddrPort() netip.AddrPort })
	if !ok {
		return netip.Prefix{}
	}
	ip := a.AddrPort().Addr().Unmap().WithZone("")
	p, _ := ip.Prefix(min(ip.BitLen(), 64)) // cannot fail: the prefix length is valid for IPv4 and for IPv6
	return p
}
