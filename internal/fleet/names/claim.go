// Package names decides which shop gets the commands and JetStream requests for a name.
//
// Within an account, names and domains are one space across routes, gateways and leaf nodes. Each
// node has a [Directory] of all claims that it knows. Nodes copy each other's claims, and judge them
// by the same rules. So they agree without a majority, and agree again after a partition.
//
//	claim.go       the rules, without state
//	directory.go   one node's claims, and the leases of its connections
//	exchange.go    the changes that nodes send each other
//	links.go       which edges are linked
//	saved.go       the claims that outlast a restart
package names

import (
	"cmp"
	"fmt"
	"time"
)

// Kind says what makes a claim.
type Kind uint8

// The numbers are sent between nodes, and stored.
const (
	Invitation Kind = 1 // an open invitation
	Invited    Kind = 2 // an edge that has joined, linked or not
	Login      Kind = 3 // an edge that was not invited
	LeafNode   Kind = 4 // a nats-server, or a cluster of them
	Connection Kind = 5 // one connection of an edge; its Name is the edge's device key
)

// Use is a set of the ways in which a name addresses its holder.
type Use uint8

// The numbers are sent between nodes, and stored.
const (
	Commands Use = 1 << iota // a token of the subjects that reach the holder
	Domain                   // the holder's JetStream domain
)

// Claim says that a holder wants a name.
type Claim struct {
	Account string `json:"account"`
	Name    string `json:"name"`
	Kind    Kind   `json:"kind"`
	Use     Use    `json:"use,omitempty"`

	Holder  string `json:"holder,omitempty"` // an edge's device key, or the key of a leaf node's cluster
	Label   string `json:"label,omitempty"`  // the holder's own name
	User    string `json:"user,omitempty"`
	Cluster string `json:"cluster,omitempty"` // the hub's cluster; the directory sets it

	// An invited edge's prefix may lie within another's; see package petiole/hub/fleet/registry. Prefix is
	// set if it is made from a name with a dot. Reach lists, separated by blanks, the hub's subjects
	// of the live entries whose prefix is made from the name.
	Prefix string `json:"prefix,omitempty"`
	Reach  string `json:"reach,omitempty"`

	// Since is when the holder first made the claim, in Unix nanoseconds. For a Connection it is
	// above that of all earlier ones. Until is when an Invitation expires, or when a claim went offline.
	Since int64 `json:"since,omitempty"`
	Until int64 `json:"until,omitempty"`
	// Subscribed is set if a leaf node shows the domain only by a subscription.
	Subscribed bool `json:"subscribed,omitempty"`
	// Offline is set when the holder's connection has ended, or its node or cluster is unreachable.
	Offline bool `json:"offline,omitempty"`
}

const (
	// Hold is how long a claim outlasts its connection.
	Hold = 15 * time.Minute
	// holdInvited is how long the invited edges of an unreachable cluster keep their names.
	holdInvited = 24 * time.Hour
	// settle is how long after linking an edge has renewed all claims that it still wants.
	settle = 30 * time.Second
)

// beats reports whether c must give way to a. Both have the same account and name.
func beats(a, c *Claim) bool {
	switch {
	case a.Kind == Connection || c.Kind == Connection:
		return a.Kind == c.Kind && !a.Offline && a.Since > c.Since
	case a.Kind == Invitation || c.Kind == Invitation || a.Holder == c.Holder:
		return false
	case c.Kind == Invited:
		return invitedTwice(a, c) && earlier(a, c)
	case a.Kind == Invited:
		return c.Kind == Login || a.Use&Domain != 0
	case a.Use&c.Use == 0, a.Kind == LeafNode && c.Kind == LeafNode: // leaf nodes share a domain, as they do at a nats-server
		return false
	case a.Offline: // a replacement need not wait: other hardware with the same name and login, or the other kind of server
		return a.Kind == c.Kind && (a.Label != c.Label || a.User != c.User) && earlier(a, c)
	}
	return earlier(a, c)
}

// invitedTwice reports whether two clusters have each given out the name. Different names with the
// same token are a conflict only if an edge uses that token.
func invitedTwice(a, b *Claim) bool {
	return a.Kind == Invited && b.Kind == Invited && a.Cluster != b.Cluster && a.Holder != b.Holder &&
		!succeeds(a, b) && !succeeds(b, a) && (a.Label == b.Label || a.Use|b.Use != 0)
}

// succeeds reports whether the edge a has joined since the cluster of b became unreachable.
func succeeds(a, b *Claim) bool { return b.Offline && a.Since > b.Until }

// goOffline marks the claim as offline from now on.
func (c *Claim) goOffline() {
	if !c.Offline {
		c.Offline, c.Until = true, time.Now().UnixNano()
	}
}

func earlier(a, b *Claim) bool {
	return cmp.Or(cmp.Compare(a.Since, b.Since), cmp.Compare(a.Holder, b.Holder)) < 0
}

// Describe names the holder for an operator of the given cluster.
func (c *Claim) Describe(cluster string) string {
	text := fmt.Sprintf("the edge %q (%.8s)", c.Label, c.Holder)
	switch c.Kind {
	case Invited, Invitation:
		text = fmt.Sprintf("the invited edge %q", c.Label)
	case LeafNode:
		text = fmt.Sprintf("the leaf node %q", c.Label)
	}
	if c.Cluster != cluster {
		text += fmt.Sprintf(" of cluster %q", c.Cluster)
	}
	if c.Offline && c.Kind == Login {
		text += fmt.Sprintf(", which keeps it for %.0f minutes after its link has ended", Hold.Minutes())
	}
	return text
}

// conflict tells an operator of the given cluster that loser has given way to winner.
func conflict(winner, loser *Claim, cluster string) string {
	if loser.Kind == Invited {
		return fmt.Sprintf("clusters %q and %q have each invited an edge as %q in account %q, and each cluster's commands stay with its own: revoke one, and invite it under another name",
			winner.Cluster, loser.Cluster, loser.Name, loser.Account)
	}
	if loser.Kind == LeafNode {
		remedy := "if both are one server, remove its remote; otherwise give the leaf node another `jetstream { domain }`"
		if loser.Subscribed {
			remedy = fmt.Sprintf("end the subscription below $JS.%s.API at that leaf node, or give the server behind it another `jetstream { domain }`", loser.Name)
		}
		return fmt.Sprintf("%s gets no requests for the domain %q in account %q, which belongs to %s: %s",
			loser.Describe(cluster), loser.Name, loser.Account, winner.Describe(cluster), remedy)
	}
	what, remedy := "commands for", "server_name"
	if loser.Use&Domain != 0 {
		what, remedy = "requests for the domain", "`jetstream { domain }`"
	}
	return fmt.Sprintf("%s gets no %s %q in account %q: give it another %s. The name belongs to %s",
		loser.Describe(cluster), what, loser.Name, loser.Account, remedy, winner.Describe(cluster))
}
