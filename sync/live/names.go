package live

import (
	"bytes"
	"cmp"
	"fmt"
	"sync/atomic"

	"petiole/internal/fleet/names"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
	"petiole/sync/auth"
	"petiole/sync/live/traffic"
)

// This file makes a link's claims at the hub, so that one name reaches one connection of one shop.

// claims holds a link's leases. The mutex Link.work guards them.
type claims struct {
	id      *auth.Identity // nil at an edge, which claims nothing
	hub     *HubOptions
	changed func() // is called when a lease gains or loses a rival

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

func (c *claims) acquire(kind names.Kind, use names.Use, name string) *names.Lease {
	id := c.id
	claim := names.Claim{Account: cmp.Or(id.Account, accounts.Global), Name: name, Kind: kind, Use: use, Holder: id.EdgeID}
	if kind != names.Connection {
		claim.Label, claim.User = id.Name, id.User
	}
	return c.hub.Names.Acquire(claim, c.changed)
}

// claimConnection makes all nodes stop sending on the edge's older connections. A hub calls it when
// it has the edge's subscriptions, so that one connection or the other takes each message.
func (c *claims) claimConnection() {
	if c.id != nil && c.connection == nil {
		c.connection = c.acquire(names.Connection, 0, c.id.EdgeID)
	}
}

// claim makes name the link's claim for one use, or withdraws the claim if name is empty. It returns
// the holder to which the edge gives way, or "".
func (c *claims) claim(n *nameLease, use names.Use, name string) (rival string) {
	if n.name != name {
		if n.lease != nil {
			n.lease.Release()
		}
		*n = nameLease{name: name}
		if name != "" {
			kind := names.Login
			if c.id.Invited() {
				kind = names.Invited
			}
			n.lease = c.acquire(kind, use, name)
		}
	}
	if n.lease == nil {
		return ""
	}
	if other := n.lease.Rival(); other != nil {
		return other.Describe(c.hub.Names.Cluster())
	}
	return ""
}

// judgeName applies the claims on the connection and on the edge's name. It returns why the hub
// refuses the entries that carry commands for that name, or "".
func (c *claims) judgeName(entries map[uint64]*entry) (refused string) {
	id := c.id
	c.superseded.Store(c.connection != nil && c.connection.Rival() != nil)
	wanted := ""
	for _, e := range entries {
		// The claim of an invited edge's namesake cannot win. It shows the conflict.
		if !id.Invited() && c.byName(e) && (id.Rights().CheckLive(e.Live) == nil || c.hub.Invited(id.Account, id.Token())) {
			wanted = id.Token()
		}
	}
	if rival := c.claim(&c.commands, names.Commands, wanted); rival != "" {
		return fmt.Sprintf("the name %q belongs to %s; give this edge another server_name", wanted, rival)
	}
	return ""
}

// byName reports whether an entry carries commands whose subjects name the edge: by a whole token, or
// because the right to them is made from its name.
func (c *claims) byName(e *entry) bool {
	subj := e.HubSubject()
	return e.Down != "" && (c.isNamedIn([]byte(subj)) || guard.Covers(c.id.Rights().Named, subj, ""))
}

func (c *claims) isNamedIn(subj []byte) bool {
	name := c.id.Token()
	for token := range bytes.SplitSeq(subj, []byte(".")) {
		if string(token) == name {
			return true
		}
	}
	return false
}

// isForNamesake reports whether a message is for another cluster's edge of the same name.
func (c *claims) isForNamesake(m *broker.LeafMsg, r *traffic.Route) bool {
	return m.Foreign && r.Channel != traffic.ChannelAnswer && c.id != nil && c.isNamedIn(m.Target())
}

// disconnect ends the leases with the connection. The edge keeps its names for a while.
func (c *claims) disconnect() {
	for _, lease := range []*names.Lease{c.connection, c.commands.lease, c.domain.lease} {
		if lease != nil {
			lease.Disconnect()
		}
	}
}
