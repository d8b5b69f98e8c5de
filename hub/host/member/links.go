package member

import (
	"cmp"
	"context"

	"petiole/internal/fleet/names"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/auth"
	"petiole/sync/session"
)

// linkName is the name that an edge's link claims. The bare device key is taken: a claim on it says that
// the link has its live subscriptions, and many links have none.
func linkName(device string) string { return "link " + device }

// AnnounceLink tells the other clusters, until the session ends, that an edge is connected to this one.
// An invited edge can link to no other cluster, and needs no claim.
func (n *Node) AnnounceLink(s *session.Session, id *auth.Identity) {
	if n.Gateway == nil || id.Invited() {
		return
	}
	lease := n.Names.Acquire(names.Claim{
		Account: cmp.Or(id.Account, accounts.Global), Name: linkName(id.EdgeID), Kind: names.Connection, Holder: id.EdgeID,
	}, nil)
	context.AfterFunc(s.Context(), lease.Release)
}

func (n *Node) linkedElsewhere(account, device string) bool {
	return n.Names.LinkedElsewhere(account, linkName(device))
}
