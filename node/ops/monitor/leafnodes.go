package monitor

import (
	"cmp"
	"time"

	"petiole/internal/nats/broker"
	"petiole/sync/leafnode"
)

// LeafConfig is the part of VARZ about the leafnodes block.
type LeafConfig struct {
	Host          string         `json:"host,omitempty"`
	Port          int            `json:"port,omitempty"`
	AuthTimeout   float64        `json:"auth_timeout,omitempty"` // in seconds, like TLSTimeout
	TLSTimeout    float64        `json:"tls_timeout,omitempty"`
	TLSRequired   bool           `json:"tls_required,omitempty"`
	TLSVerify     bool           `json:"tls_verify,omitempty"`
	Remotes       []RemoteConfig `json:"remotes,omitempty"`
	WriteDeadline time.Duration  `json:"write_deadline,omitempty"`
}

// RemoteConfig describes a remote in VARZ.
type RemoteConfig struct {
	Account string    `json:"local_account"`
	URLs    []string  `json:"urls"` // "host:port", without logins
	Deny    DenyRules `json:"deny,omitzero"`
}

// DenyRules are the subjects that do not cross to or from a remote.
type DenyRules struct {
	Exports []string `json:"exports,omitempty"`
	Imports []string `json:"imports,omitempty"`
}

// addLeafs adds the connections to nats-servers to VARZ.
func (d *Documents) addLeafs(doc *varz) {
	if d.o.Leafs != nil {
		doc.Leaf = d.o.LeafConfig()
		doc.Leafnodes += d.o.Leafs.Stats().Connections
	}
}

// natsLeafs lists the connections to nats-servers of one account, or of all.
func (d *Documents) natsLeafs(account string, subjects bool) (list []leaf) {
	if d.o.Leafs == nil {
		return nil
	}
	for _, c := range d.o.Leafs.Conns() {
		l := leaf{
			ID: c.ID, Name: c.Name, Spoke: c.Spoke, Isolated: c.Isolated, Account: cmp.Or(c.Account, broker.GlobalAccount), IP: c.IP, Port: c.Port,
			RTT: c.RTT.Round(time.Microsecond).String(), InMsgs: c.InMsgs, OutMsgs: c.OutMsgs, InBytes: c.InBytes, OutBytes: c.OutBytes,
			Subs: c.Subscriptions, Compression: c.Compression, WebSocket: c.WebSocket,
		}
		if account != "" && account != l.Account {
			continue
		}
		if c.Dropped.Total() > 0 {
			l.Dropped = c.Dropped.ByCause()
		}
		if subjects {
			l.Subjects = d.o.Leafs.Subjects(c.ID)
		}
		list = append(list, l)
	}
	return list
}

// kickAny disconnects the client or the nats-server that has the ID.
func (m *Monitor) kickAny(id uint64) error {
	if m.o.Leafs != nil && m.o.Leafs.Kick(id) {
		return nil
	}
	return m.o.Broker.Kick(id)
}

// ObserveLeaf publishes an event in the system account when a connection to a nats-server has begun,
// or has ended for the reason why.
func (m *Monitor) ObserveLeaf(c *leafnode.Info, ended bool, why error) {
	client := clientInfo{Start: c.Start.UTC(), Host: c.IP, ID: c.ID, Account: c.Account, User: c.User, Name: c.Name, Version: c.Version}
	if !ended {
		m.leafConnected(m.asLeaf(client))
		return
	}
	reason := "Client Closed"
	if why != nil {
		reason = why.Error()
	}
	client.Stop, client.RTT = new(time.Now().UTC()), c.RTT
	m.leafLeft(m.asLeaf(client), broker.DataStats{Msgs: c.InMsgs, Bytes: c.InBytes}, broker.DataStats{Msgs: c.OutMsgs, Bytes: c.OutBytes}, reason)
}

// asLeaf completes the description of an edge or a nats-server.
func (m *Monitor) asLeaf(c clientInfo) clientInfo {
	c.Account = cmp.Or(c.Account, broker.GlobalAccount)
	c.NameTag, c.Kind = m.label(c.Account), "Leafnode"
	return c
}

func (m *Monitor) leafConnected(c clientInfo) {
	m.countClients(c.Account)
	m.announce(func() any { return &connectEvent{m.newEvent("client_connect", time.Now()), c} }, "$SYS.ACCOUNT."+c.Account+".CONNECT")
}

func (m *Monitor) leafLeft(c clientInfo, sent, received broker.DataStats, reason string) {
	m.countClients(c.Account)
	m.announce(func() any {
		return &disconnectEvent{connectEvent{m.newEvent("client_disconnect", *c.Stop), c}, sent, received, reason}
	}, "$SYS.ACCOUNT."+c.Account+".DISCONNECT")
}
