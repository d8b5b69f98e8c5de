package live

import (
	"bytes"
	"cmp"
	"fmt"
	"sync/atomic"

	"petiole/internal/access/accounts"
	"petiole/internal/access/guard"
	"petiole/internal/broker"
	"petiole/internal/fleet/names"
	"petiole/sync/live/traffic"
)

// This file makes a link's claims at the hub, so that one name reaches one connection of one shop.

// claims holds a link's leases. The mutex Link.work guards them.
type claims struct {
	connection *names.Lease
	superseded atomic.Bool // the edge has a newer connection, at any node or cluster

	// An edge that was not invited claims the names that it uses. The registry claims for the others,
	// except for a domain that their own file switches on.
	commands, domain nameLease
}

type nameLease struct {
	name  string
	lease *names.Lease // nil if name is empty
}

func (l *Link) acquire(kind names.Kind, use names.Use, name string) *names.Lease {
	id := l.id
	c := names.Claim{Account: cmp.Or(id.Account, accounts.Global), Name: name, Kind: kind, Use: use, Holder: id.EdgeID}
	if kind != names.Connection {
		c.Label, c.User = id.Name, id.User
	}
	return l.hub.o.Names.Acquire(c, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.refreshSoon()
	})
}

// claimConnection makes all nodes stop sending on the edge's older connections. A hub calls it when
// it has the edge's subscriptions, so that one connection or the other takes each message.
func (l *Link) claimConnection() {
	if l.id != nil && l.Leaf() != nil && l.claims.connection == nil {
		l.claims.connection = l.acquire(names.Connection, 0, l.id.EdgeID)
	}
}

// claim makes name the link's claim for one use, or withdraws the claim if name is empty. It returns
// the holder to which the edge gives way, or "".
func (l *Link) claim(n *nameLease, use names.Use, name string) (rival string) {
	if n.name != name {
		if n.lease != nil {
			n.lease.Release()
		}
		*n = nameLease{name: name}
		if name != "" {
			kind := names.Login
			if l.id.Invited() {
				kind = names.Invited
			}
			n.lease = l.acquire(kind, use, name)
		}
	}
	if n.lease == nil {
		return ""
	}
	if c := n.lease.Rival(); c != nil {
		return c.Describe(l.hub.o.Names.Cluster())
	}
	return ""
}

// judgeName applies the claims on the connection and on the edge's name. It returns why the hub
// refuses the entries that carry commands for that name, or "".
func (l *Link) judgeName() (refused string) {
	c, id := &l.claims, l.id
	c.superseded.Store(c.connection != nil && c.connection.Rival() != nil)
	wanted := ""
	for _, e := range l.entries {
		// The claim of an invited edge's namesake cannot win. It shows the conflict.
		if !id.Invited() && l.byName(e) && (id.Rights().CheckLive(e.Live) == nil || l.hub.o.Invited(id.Account, id.Token())) {
			wanted = id.Token()
		}
	}
	if rival := l.claim(&c.commands, names.Commands, wanted); rival != "" {
		return fmt.Sprintf("the name %q belongs to %s; give this edge another server_name", wanted, rival)
	}
	return ""
}

// byName reports whether an entry carries commands whose subjects name the edge: by a whole token, or
// because the right to them is made from its name.
func (l *Link) byName(e *entry) bool {
	subj := e.HubSubject()
	return e.Down != "" && (l.isNamedIn([]byte(subj)) || guard.Covers(l.id.Rights().Named, subj, ""))
}

func (l *Link) isNamedIn(subj []byte) bool {
	name := l.id.Token()
	for token := range bytes.SplitSeq(subj, []byte(".")) {
		if string(token) == name {
			return true
		}
	}
	return false
}

// isForNamesake reports whether a message is for another cluster's edge of the same name.
func (l *Link) isForNamesake(m *broker.LeafMsg, r *traffic.Route) bool {
	return m.Foreign && r.Channel != traffic.ChannelAnswer && l.id != nil && l.isNamedIn(m.Target())
}

// disconnect ends the leases with the connection. The edge keeps its names for a while.
func (c *claims) disconnect() {
	for _, lease := range []*names.Lease{c.connection, c.commands.lease, c.domain.lease} {
		if lease != nil {
			lease.Disconnect()
		}
	}
}
