package broker

import (
	"crypto/tls"
	"slices"
	"strings"
	"time"
)

// Settings are the server's options with defaults filled in.
type Settings struct {
	Options
	AuthRequired bool // the server checks credentials; a no_auth_user may still admit clients that send none
	Loaded       time.Time
}

// Settings returns the current settings. The caller must not modify their contents.
func (s *Server) Settings() Settings {
	set := s.set.Load()
	return Settings{set.Options, set.auth.on(), set.made}
}

// Accounts lists the names of the configured accounts, including [GlobalAccount].
func (s *Server) Accounts() (names []string) {
	for _, a := range s.allAccounts() {
		if a.set.Load().offer != nil {
			names = append(names, a.name)
		}
	}
	slices.Sort(names)
	return names
}

// Lookup returns a configured account and its options. The account is nil if none has that name.
func (s *Server) Lookup(name string) (*Account, AccountOptions) {
	set := s.configured(name)
	if set == nil {
		return nil, AccountOptions{}
	}
	return s.account(name), set.AccountOptions
}

// AccountStat holds an account's counters in nats-server's JSON format.
type AccountStat struct {
	Account       string    `json:"acc"`
	Name          string    `json:"name"`
	Conns         int       `json:"conns"`
	Leafnodes     int       `json:"leafnodes"`
	TotalConns    int       `json:"total_conns"`
	Subscriptions int       `json:"num_subscriptions"`
	Sent          DataStats `json:"sent"`
	Received      DataStats `json:"received"`
	Slow          uint64    `json:"slow_consumers"`
}

// DataStats count messages.
type DataStats struct {
	Msgs  uint64 `json:"msgs"`
	Bytes uint64 `json:"bytes"`
}

// Stat returns the account's counters.
func (a *Account) Stat() AccountStat {
	var st Stats
	a.addTo(&st)
	conns, leafnodes := a.conns(), a.Leafnodes()
	return AccountStat{
		Account: a.name, Name: a.Label(), Conns: conns, Leafnodes: leafnodes, TotalConns: conns + leafnodes, Subscriptions: st.Subscriptions,
		Sent: DataStats{st.OutMsgs, st.OutBytes}, Received: DataStats{st.InMsgs, st.InBytes}, Slow: st.SlowConsumers,
	}
}

// Subs lists the client's subscriptions.
func (c *ConnInfo) Subs() []SubInfo { return c.c.subscriptions() }

// describe returns the connection's state and counters.
func (c *client) describe() ConnInfo {
	ci := ConnInfo{
		ClientInfo: *c.info.Load(), Start: c.start, LastActivity: time.Unix(0, c.activity.Load()),
		RTT: time.Duration(c.rtt.Load()), InMsgs: c.inMsgs.Load(), InBytes: c.inBytes.Load(), TLS: c.tls.Load(),
	}
	c.mu.Lock()
	ci.Subscriptions = len(c.subs)
	c.mu.Unlock()
	if st := c.tlsState.Load(); st != nil {
		ci.TLSVersion, ci.TLSCipher = strings.TrimPrefix(tls.VersionName(st.version), "TLS "), tls.CipherSuiteName(st.cipher)
	}
	c.out.mu.Lock()
	ci.Pending, ci.OutMsgs, ci.OutBytes = c.out.pending, c.out.msgs, c.out.bytes
	c.out.mu.Unlock()
	return ci
}
