// Package auth holds the certificates, keys and logins by which edge and hub identify each other.
//
// Credentials are bound to the connection: the edge signs a secret exported
// from its TLS session, so that nobody in between can pass them on.
package auth

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"petiole/internal/invite"
	"petiole/sync/frame"
)

// Identity is an edge whose proof has been verified.
type Identity struct {
	EdgeID  string   // public device nkey
	Name    string   // server name, as told by the edge
	User    string   // user, or public nkey, that it authenticated as
	Account string   // whose streams it writes at the hub; empty: of the account that every hub has
	Streams []string // patterns of the streams there that it may write
	Addr    string   // remote address

	invited bool   // its device key is in the hub's book
	welcome []byte // it has just joined, and is told this

	pass  *Pass                 // what it has shown; nil without credentials
	grant atomic.Pointer[Grant] // what that permits, instead of Streams
}

// Grant returns the edge's current rights, or nil if the hub's configuration lists them.
func (id *Identity) Grant() *Grant { return id.grant.Load() }

// Joined returns the hub's message to an edge that has just joined, and nil for any other edge.
func (id *Identity) Joined() []byte { return id.welcome }

// Names reports whether the edge may write the hub's stream by that very name, and not only
// by a wildcard.
func (id *Identity) Names(stream string) bool {
	if g := id.grant.Load(); g != nil {
		may, named := g.MayWrite(stream)
		return may && named
	}
	return slices.Contains(id.Streams, stream)
}

// Remedy says how the edge is permitted to write the hub's stream, by name.
func (id *Identity) Remedy(stream string) string {
	if g := id.grant.Load(); g != nil {
		return g.Remedy(stream)
	}
	if id.MayWrite(stream) { // by a wildcard
		return "name it in the streams of this user at the hub"
	}
	return "add it to the streams of this user at the hub"
}

// MayWrite reports whether the edge may write the hub's stream.
func (id *Identity) MayWrite(stream string) bool {
	if g := id.grant.Load(); g != nil {
		may, _ := g.MayWrite(stream)
		return may
	}
	for _, p := range id.Streams {
		if match(p, stream) {
			return true
		}
	}
	return false
}

// match reports whether name matches p, in which "*" stands for any run of
// characters (also none).
func match(p, name string) bool {
	star, mark := -1, 0
	i, j := 0, 0
	for j < len(name) {
		switch {
		case i < len(p) && p[i] == '*':
			star, mark = i, j
			i++
		case i < len(p) && p[i] == name[j]:
			i, j = i+1, j+1
		case star >= 0:
			mark++
			i, j = star+1, mark
		default:
			return false
		}
	}
	for i < len(p) && p[i] == '*' {
		i++
	}
	return i == len(p)
}

// Grant says as whom an edge with credentials is let in. It does not change.
type Grant struct {
	User, Account string
	Expires       time.Time // ends the connection; zero: never
	Payload       int       // the user's limit, as in [Limits]
	// MayWrite reports whether the edge may write the account's stream, and whether that is
	// permitted by its very name, not by a wildcard or since nothing is forbidden.
	MayWrite func(stream string) (may, named bool)
	// Remedy says how the edge is permitted to write a stream.
	Remedy func(stream string) string

	exports []invite.Export // of an invitation
}

// Invited is an edge as the book has it.
type Invited struct {
	Name    string
	Account string   // whose streams it writes at the hub; empty: of the account that every hub has
	Streams []string // that it may write there; "*" matches any run of characters
	// Exports are those of its invitation. The hub enforces their prefix and origin.
	Exports []invite.Export
}

func (i *Invited) grant() *Grant {
	may := &Identity{Streams: i.Streams}
	return &Grant{
		User: i.Name, Account: i.Account, exports: i.Exports,
		MayWrite: func(stream string) (bool, bool) { return may.MayWrite(stream), may.Names(stream) },
		Remedy: func(stream string) string {
			return fmt.Sprintf("have it invited anew with `hub edges replace '%s' --streams '%s'`, and join again",
				i.Name, strings.Join(append(slices.Clip(i.Streams), stream), ","))
		},
	}
}

// Enforce gives an offer the prefix and origin that the edge's invitation sets for the hub's stream,
// and reports whether that changed it. The edge may extend the prefix by further tokens.
func (id *Identity) Enforce(o *frame.Offer) (changed bool) {
	g := id.grant.Load()
	if g == nil {
		return false
	}
	i := slices.IndexFunc(g.exports, func(x invite.Export) bool { return x.To == o.To })
	if i < 0 {
		return false
	}
	x := &g.exports[i] // an invitation has one prefix and origin for all its exports
	if x.Prefix != "" && !strings.HasPrefix(o.Prefix+".", x.Prefix+".") {
		o.Prefix, changed = x.Prefix, true
	}
	if x.Origin && !o.Origin {
		o.Origin, changed = true, true
	}
	return changed
}

// Invited reports whether the edge has its rights from an invitation.
func (id *Identity) Invited() bool { return id.invited }

// enter makes id the edge that g speaks of.
func (id *Identity) enter(g *Grant) {
	id.invited = true
	id.Name, id.User, id.Account = g.User, g.User, g.Account
	id.grant.Store(g)
}
