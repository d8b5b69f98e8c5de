// Package link connects edges with a hub: one QUIC connection (RFC 9000) over
// UDP with TLS 1.3 per edge, on which package frame's protocol runs. The edge
// dials, proves who it is, offers its exports and replays what the hub lacks;
// the hub hands batches to a [Sink] and acknowledges what that made durable.
//
// Credentials are bound to the connection: the edge signs a secret exported
// from its TLS session, so that nobody in between can pass them on.
package link

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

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

// ErrIsolated is the error of a [Sink] whose node is cut off from its cluster. The edge is sent away.
var ErrIsolated = errors.New("this node of the hub reaches no majority of its cluster; the edge keeps its messages and tries the other nodes")

// Sink is where a hub puts what edges export.
type Sink interface {
	// Open finds (or creates) the stream that an offer asks for and checks
	// that the edge may write it. A failure the edge should see is a
	// *frame.Error; any other reaches it as CodeInternal. The target is in use
	// until ctx ends.
	Open(ctx context.Context, id *Identity, o *frame.Offer) (Target, error)
}

// Target is one export's end at the hub. The link calls Ingest from one
// goroutine at a time.
type Target interface {
	// Position returns where the export stands; false if it never started.
	Position() (frame.Position, bool)
	// Ingest hands in a batch. It may block while too much is under way, but
	// returns once ctx, which is that of Open, ends. The batch and what it aliases belong to the
	// target until done is called, which happens exactly once per accepted
	// batch (nil error of Ingest), in order, after the batch is durably
	// applied or has failed; done does not block.
	Ingest(ctx context.Context, b *frame.Batch, done func(frame.Position, error)) error
	// Close ends the export's use of the target; batches under way are still
	// reported.
	Close()
}

// Ender is a Target that may end while nothing is on its way to it.
type Ender interface {
	// OnEnd has fn called with the reason, on a goroutine of its own, if the
	// target ends by itself before ctx does.
	OnEnd(ctx context.Context, fn func(error))
}
