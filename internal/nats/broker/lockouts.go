package broker

import (
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// A client is locked out after lockoutFailures failed logins that span lockoutAfter. It is forgotten
	// once it has not tried for lockoutFor.
	lockoutFailures = 5
	lockoutAfter    = time.Minute
	lockoutFor      = 5 * time.Minute
	maxLockouts     = 64
)

// lockouts follows the unknown clients whose logins keep failing. It ignores the internet, from which anyone may try.
type lockouts struct {
	mu   sync.Mutex
	list []lockout
}

type lockout struct {
	ip, user    string
	first, last time.Time
	failures    int
}

func (o lockout) ended() bool { return time.Since(o.last) > lockoutFor }

// isLocal reports whether ip is private, or in the usual subnet of the server's own address.
func isLocal(ip, server string) bool {
	addr, err := netip.ParseAddr(ip)
	own, _ := netip.ParseAddrPort(server) // the zero value is in no subnet
	bits := 64
	if addr.Is4() {
		bits = 24
	}
	return err == nil && (!addr.IsGlobalUnicast() || addr.IsPrivate() || netip.PrefixFrom(addr, bits).Contains(own.Addr()))
}

// failed records a failure at the server's address server.
func (l *lockouts) failed(ip, user, server string) {
	if !isLocal(ip, server) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.list = slices.DeleteFunc(l.list, lockout.ended)
	if i := slices.IndexFunc(l.list, func(o lockout) bool { return o.ip == ip && o.user == user }); i >= 0 {
		l.list[i].last = time.Now()
		l.list[i].failures++
	} else if len(l.list) < maxLockouts {
		l.list = append(l.list, lockout{ip, user, time.Now(), time.Now(), 1})
	}
}

func (l *lockouts) succeeded(ip, user string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.list = slices.DeleteFunc(l.list, func(o lockout) bool { return o.ip == ip && o.user == user })
}

// LockedOut returns the sorted IP addresses of the local clients whose logins keep failing. It
// names no user, because a client may have sent its password in that place.
func (s *Server) LockedOut() (ips []string) {
	s.lockouts.mu.Lock()
	defer s.lockouts.mu.Unlock()
	for _, o := range s.lockouts.list {
		if o.failures >= lockoutFailures && o.last.Sub(o.first) >= lockoutAfter && !o.ended() {
			ips = append(ips, o.ip)
		}
	}
	slices.Sort(ips)
	return slices.Compact(ips)
}
