// Package auth holds the certificates, keys and logins by which edge and hub identify each other.
//
// Credentials are bound to the connection: the edge signs a secret exported from its TLS session,
// so a man in the middle cannot replay them.
package auth

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
	"petiole/sync/frame"
)

// Identity describes an edge that has proven that it owns its device key.
type Identity struct {
	EdgeID  string   // public device nkey
	Name    string   // server name that the edge claims
	User    string   // user, or public nkey, that it authenticated as
	Account string   // hub account that it writes to; empty: the global account
	Streams []string // patterns of the hub streams that it may write
	Addr    string   // remote address at the login
	Site    bool     // its hello says that it is a hub that has joined this one

	invited bool   // its device key is in the hub's registry
	welcome []byte // response for an edge that has just joined

	jwt   *JWTLogin             // its JWT login, or nil
	grant atomic.Pointer[Grant] // rights from the JWT or invitation; if set, they apply instead of the field Streams

	rights   atomic.Pointer[plan.Rights] // rights for live subjects, imports and the JetStream API; nil permits nothing
	onRights []func()
}

// Grant returns the rights that the edge currently has from its JWT or invitation. It returns nil
// if the edge's rights come from the hub's configuration file instead.
func (id *Identity) Grant() *Grant { return id.grant.Load() }

// MoveTo makes [Verifier.Authorize] check a JWT against the edge's new address. Their calls must not overlap.
func (id *Identity) MoveTo(addr string) {
	if id.jwt != nil {
		id.jwt.Addr = addr
	}
}

// Token returns the edge's name as one subject token.
func (id *Identity) Token() string {
	if g := id.grant.Load(); g != nil && g.Token != "" {
		return g.Token
	}
	return plan.Token(id.Name)
}

// Joined returns the hub's message to an edge that has just joined, and nil for any other edge.
func (id *Identity) Joined() []byte { return id.welcome }

// MayWriteByName reports whether the edge's rights name the hub stream explicitly, not only by a
// wildcard.
func (id *Identity) MayWriteByName(stream string) bool {
	if g := id.grant.Load(); g != nil {
		may, named := g.MayWrite(stream)
		return may && named
	}
	return slices.Contains(id.Streams, stream)
}

// Remedy returns advice on how to grant the edge the hub stream by name.
func (id *Identity) Remedy(stream string) string {
	if g := id.grant.Load(); g != nil {
		return g.Remedy(stream)
	}
	if id.MayWrite(stream) { // the edge may write the stream, but only through a wildcard
		return "name it in the streams of this user at the hub"
	}
	return "add it to the streams of this user at the hub"
}

// Permit returns advice on how to add a value to a right of an invited edge. key names the right, such as "publish".
func (id *Identity) Permit(key, value string) string { return id.Grant().permit(key, value) }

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

// Grant holds the identity and rights of an edge with a JWT or an invitation. It is immutable.
type Grant struct {
	User, Account string
	Expires       time.Time // the hub ends the connection at this time; zero means never
	Payload       int       // the user's limit on header and data, in bytes; 0: none; negative: nothing is allowed
	// MayWrite reports whether the edge may write the account's stream. named says that the
	// permission names the stream, and does not come from a wildcard or a lack of restrictions.
	MayWrite func(stream string) (may, named bool)
	// Remedy returns advice on how to let the edge write a stream.
	Remedy func(stream string) string
	// Rights are the rights for live subjects, imports and the JetStream API; nil: none.
	Rights *plan.Rights
	Token  string // as in [Invited]
	// Plan, Backlogs, Secrets and Outdated are as in [Invited]. Plan is nil for an edge that logs in with a JWT.
	Plan     *plan.Plan
	Backlogs []plan.Backlog
	Secrets  logins.Secrets
	Outdated bool
	Swap     Swap

	exports   []invite.Export // the invitation's exports
	permit    func(key, value string) string
	collected bool // see [Identity.Collected]
}

// Invited is an edge's entry in the hub's registry.
type Invited struct {
	Name    string
	Token   string   // what {name} stands for; empty: the token of Name
	Account string   // hub account that it writes to; empty: the global account
	Streams []string // hub streams that it may write; "*" matches any run of characters
	// Exports lists the invitation's exports. The hub enforces their prefix and origin.
	Exports []invite.Export
	// Rights are the rights that the edge's plan needs, plus any granted separately. nil permits
	// nothing.
	Rights *plan.Rights
	Plan   *plan.Plan // the plan that the hub sends to the edge; nil: none
	// Backlogs has the subjects that earlier plans have exported.
	Backlogs []plan.Backlog
	// Permit is [Identity.Permit].
	Permit func(key, value string) string
	// Secrets give the plan's clients their passwords. Without them, the edge keeps those that it has.
	Secrets logins.Secrets
	// Outdated says that Plan has settings that an edge would lack if it takes no plans.
	Outdated bool
	// CollectUntil is set for a replaced or revoked device that may still deliver its messages.
	CollectUntil time.Time
	Swap         Swap
}

func (i *Invited) grant() *Grant {
	may, collected := &Identity{Streams: i.Streams}, !i.CollectUntil.IsZero()
	withheld := func(stream string) bool { return collected && plan.HasKeys(stream) }
	return &Grant{
		User: i.Name, Account: i.Account, exports: i.Exports, Rights: i.Rights, Plan: i.Plan, Secrets: i.Secrets, Outdated: i.Outdated, Token: i.Token,
		Expires: i.CollectUntil, collected: collected, Swap: i.Swap, Backlogs: i.Backlogs, permit: i.Permit,
		MayWrite: func(stream string) (bool, bool) {
			return may.MayWrite(stream) && !withheld(stream), may.MayWriteByName(stream)
		},
		Remedy: func(stream string) string {
			if withheld(stream) {
				return "an old computer exports no buckets, so put its keys at the new one"
			}
			return i.Permit("streams", stream)
		},
	}
}

// Enforce overrides the subject prefix and the origin setting in an export offer with those that
// the edge's invitation prescribes for the hub stream. It reports whether the offer changed. The
// edge may extend the prescribed prefix by further tokens.
func (id *Identity) Enforce(o *frame.Offer) (changed bool) {
	g := id.grant.Load()
	if g == nil {
		return false
	}
	i := slices.IndexFunc(g.exports, func(x invite.Export) bool { return x.To == o.To })
	if i < 0 {
		return false
	}
	x := &g.exports[i] // the first match is enough: all exports to one hub stream have the same prefix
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

// Collected reports whether the device is replaced or revoked, and may only export and import.
func (id *Identity) Collected() bool {
	g := id.grant.Load()
	return g != nil && g.collected
}

// applyGrant sets the identity of an invited edge from g.
func (id *Identity) applyGrant(g *Grant) {
	id.invited = true
	id.Name, id.User, id.Account = g.User, g.User, g.Account
	id.grant.Store(g)
}
