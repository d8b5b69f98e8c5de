package broker

import (
	"slices"
	"time"

	"petiole/internal/nats/wire"
)

// RemoteConns lets an account's connection limit include its clients on other servers. Neither
// function may block or call the server.
type RemoteConns struct {
	Count   func(account string) int // returns the account's clients on other servers
	Changed func()                   // is called when [Server.LimitedConns] may have changed
}

// CountElsewhere makes clients on other servers count towards the limits of accounts.
func (s *Server) CountElsewhere(r *RemoteConns) { s.remoteConns.Store(r) }

// LimitedConns returns the number of clients of each account that has clients and a connection
// limit.
func (s *Server) LimitedConns() map[string]int {
	counts := map[string]int{}
	for _, a := range s.allAccounts() {
		if a.set.Load().MaxConn <= 0 {
			continue
		}
		if n := a.conns(); n > 0 {
			counts[a.name] = n
		}
	}
	return counts
}

// FullAccounts returns the sorted names of the accounts that have refused a client within the last
// hour, and are still at their connection limit.
func (s *Server) FullAccounts() (names []string) {
	for _, a := range s.allAccounts() {
		if time.Since(time.Unix(a.refusedAt.Load(), 0)) > time.Hour {
			continue
		}
		if allowed, limited := a.connAllowance(a.connsElsewhere()); limited && a.conns() >= allowed {
			names = append(names, a.name)
		}
	}
	slices.Sort(names)
	return names
}

// connsElsewhere returns the number of the account's clients on other servers.
func (a *Account) connsElsewhere() int {
	if r := a.srv.remoteConns.Load(); r != nil {
		return r.Count(a.name)
	}
	return 0
}

// connsChanged calls RemoteConns.Changed if the account has a connection limit. It is called after
// the account's number of clients or that limit has changed.
func (a *Account) connsChanged() {
	if r := a.srv.remoteConns.Load(); r != nil && a.set.Load().MaxConn > 0 {
		r.Changed()
	}
}

// connAllowance returns how many clients the account may have on this server. elsewhere is the
// number of its clients on other servers. limited is false if the account has no limit.
func (a *Account) connAllowance(elsewhere int) (n int, limited bool) {
	most := a.set.Load().MaxConn
	return max(most-elsewhere, 0), most != 0
}

// SurplusConns returns by how many clients the account exceeds its limit, given the number of its
// clients on other servers.
func (a *Account) SurplusConns(elsewhere int) int {
	if allowed, limited := a.connAllowance(elsewhere); limited {
		return a.conns() - allowed
	}
	return 0
}

// ExpelSurplus disconnects the newest clients beyond the account's limit, given the number of its
// clients on other servers.
func (a *Account) ExpelSurplus(elsewhere int) {
	allowed, limited := a.connAllowance(elsewhere)
	if !limited {
		return
	}
	clients := slices.DeleteFunc(a.clients(), func(c *client) bool { return c.closing.Load() })
	slices.SortFunc(clients, func(x, y *client) int { return x.start.Compare(y.start) })
	for _, c := range clients[min(allowed, len(clients)):] {
		c.expel(wire.ErrMaxAccountConn)
	}
}

const (
	// silentGrace is how long a connection that has sent nothing may stay open on a server that has
	// reached MaxConn.
	silentGrace = 2 * time.Second
	// silentSweep is the minimum time between two scans for silent connections.
	silentSweep = 100 * time.Millisecond
)

// evictSilent closes connections that have never sent anything, to make room for new clients under
// MaxConn. The caller holds s.mu.
func (s *Server) evictSilent(now time.Time) {
	if now.Sub(s.swept) < silentSweep {
		return
	}
	s.swept = now
	for id, c := range s.clients {
		if now.Sub(c.start) >= silentGrace && !c.spoke.Load() {
			delete(s.clients, id)
			go c.disconnect(wire.ErrMaxConn)
		}
	}
}
