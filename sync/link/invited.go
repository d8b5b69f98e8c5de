package link

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nkeys"
	"github.com/quic-go/quic-go"

	"petiole/internal/invite"
	"petiole/sync/export"
	"petiole/sync/frame"
)

// Edges that were invited are known by their device keys alone. One that joins shows the
// secret of its invitation once, on a connection for that, and comes back with its key.

// Devices is a hub's book of the edges that were invited.
type Devices interface {
	// Find returns the edge with a device key; nil if the key is unknown. An error is what the
	// edge is told that may not connect any more. [ErrIsolated] says that only other nodes may know the key.
	Find(edge string) (*Invited, error)
	// Join has the edge use the invitation with a secret, and returns what it is told. That it
	// may connect from now on is durable then.
	Join(edge, secret string) (welcome []byte, err error)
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

// enforce gives an offer the prefix and origin that the edge's invitation sets for the hub's stream,
// and reports whether that changed it. The edge may extend the prefix by further tokens.
func (id *Identity) enforce(o *frame.Offer) (changed bool) {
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

// aboutJoin is what a hub's answer to an edge that joins is about.
const aboutJoin = "join"

// Invited reports whether the edge has its rights from an invitation.
func (id *Identity) Invited() bool { return id.invited }

// enter makes id the edge that g speaks of.
func (id *Identity) enter(g *Grant) {
	id.invited = true
	id.Name, id.User, id.Account = g.User, g.User, g.Account
	id.grant.Store(g)
}

func (v *verifier) invited(edge string) (*Grant, error) {
	if v.devices == nil {
		return nil, nil
	}
	i, err := v.devices.Find(edge)
	if errors.Is(err, ErrIsolated) {
		if _, listed := v.nkeys[edge]; listed {
			return nil, nil
		}
		return nil, asError(err, frame.CodeBusy)
	}
	if err != nil {
		return nil, asError(err, frame.CodeAuth)
	}
	if i == nil {
		return nil, nil
	}
	return i.grant(), nil
}

// join lets an edge in that has shown the secret of an invitation.
func (v *verifier) join(id *Identity, secret string) error {
	if v.devices == nil {
		return &frame.Error{Code: frame.CodeAuth, Text: "this hub takes no invitations"}
	}
	welcome, err := v.devices.Join(id.EdgeID, secret)
	if err != nil {
		return err
	}
	g, err := v.invited(id.EdgeID)
	if err != nil || g == nil {
		return errors.Join(errors.New("the edge was let in, and shut out in the same moment"), err)
	}
	id.enter(g)
	id.welcome = welcome
	return nil
}

// again looks at an edge that was invited and is connected.
func (v *verifier) again(id *Identity) error {
	g, err := v.invited(id.EdgeID)
	switch {
	case err != nil:
		return err
	case g == nil:
		return &frame.Error{Code: frame.CodeAuth, Text: "the hub does not know this edge any more: have it invited there with `hub invite`"}
	case g.Account != id.Account || g.User != id.User:
		return &frame.Error{Code: frame.CodeAuth, Text: "this edge has another name or account at the hub now"} // it comes back with them
	}
	id.grant.Store(g)
	return nil
}

// letIn tells an edge that it has joined.
func (c *edgeConn) letIn(ctl *quic.Stream, w *frame.Welcome) {
	b := w.Append(nil)
	b = (&frame.Ask{About: aboutJoin, Data: c.id.welcome}).Append(b)
	ctl.SetWriteDeadline(time.Now().Add(helloTimeout))
	c.h.outdo(c.id)
	if _, err := ctl.Write(b); err == nil {
		c.h.log.Info("edge joined", "edge", c.id.EdgeID, "name", c.id.Name, "addr", c.id.Addr)
		select { // it leaves when it has read that
		case <-c.ctx.Done():
		case <-time.After(helloTimeout):
		}
	}
	closeWith(c.conn, &frame.Error{Text: "joined"})
}

// outdo ends the connections of edges whose name id has now, and that of its own device
// under another name.
func (h *Hub) outdo(id *Identity) {
	h.mu.Lock()
	var others []*edgeConn
	for _, c := range h.edges {
		if c.id.invited && (c.id.User == id.User || c.id.EdgeID == id.EdgeID) {
			others = append(others, c)
		}
	}
	h.mu.Unlock()
	for _, c := range others {
		h.review(c)
	}
}

// JoinOptions say how an edge joins a hub.
type JoinOptions struct {
	URLs   []string
	TLS    ClientTLS
	Device nkeys.KeyPair // see LoadDevice
	Secret string        // of the invitation
	// Name and Software are what the hub's log says of an edge that it refuses.
	Name, Software string
	Timing         Timing
}

// Join has a hub let in the device key from now on, and returns what the hub says to the
// edge. It tries until ctx ends, unless the hub refuses with a [*frame.Error], or no URL leads
// to a hub that is trusted, a [*CertError]. It may be called again with the same secret and
// device if the answer was lost.
func Join(ctx context.Context, o JoinOptions) ([]byte, error) {
	welcome := make(chan []byte, 1)
	e, err := NewEdge(EdgeOptions{
		Config:  EdgeConfig{URLs: o.URLs, Name: o.Name, TLS: o.TLS, Auth: Auth{invitation: o.Secret}, Timing: o.Timing},
		Device:  o.Device,
		Sources: nothing{}, States: nothing{},
		Software: o.Software,
		Answer: func(_ context.Context, about string, data []byte) ([]byte, error) {
			if about == aboutJoin {
				select {
				case welcome <- data:
				default:
				}
			}
			return nil, nil
		},
	})
	if err != nil {
		return nil, err
	}
	failures := make(chan failure)
	done := make(chan struct{})
	e.failed = func(f failure) {
		select {
		case failures <- f:
		case <-done:
		}
	}
	e.Start()
	defer e.Close()
	defer close(done)
	var last error
	untrusted := map[string]bool{}
	for {
		select {
		case w := <-welcome:
			return w, nil
		case f := <-failures:
			last = f.err
			if f.kind == troubleCert {
				untrusted[f.url] = true
			}
			var fe *frame.Error
			if errors.As(f.err, &fe) && final(fe.Code) || len(untrusted) == len(o.URLs) {
				return nil, f.err
			}
		case <-ctx.Done():
			if last == nil {
				last = fmt.Errorf("no answer from %v; check that the hub runs and that its UDP port is open on the way to it", o.URLs)
			}
			return nil, last
		}
	}
}

// final reports whether a hub that refuses with a code will do so again.
func final(c frame.Code) bool {
	switch c {
	case frame.CodeAuth, frame.CodeDenied, frame.CodeVersion, frame.CodeProtocol, frame.CodeTooLarge:
		return true
	}
	return false
}

// failure is what went wrong with one attempt to reach a hub.
type failure struct {
	kind, url string
	err       error
}

// nothing is what an edge exports that only joins.
type nothing struct{}

func (nothing) Stream(string, string) (export.Source, bool) { return nil, false }
func (nothing) WatchStreams(func()) func()                  { return func() {} }
func (nothing) Get(string) ([]byte, error)                  { return nil, nil }
func (nothing) Put(string, []byte) error                    { return nil }
