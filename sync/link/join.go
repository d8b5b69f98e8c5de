package link

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/internal/base/httpproxy"
	"petiole/internal/base/network"
	"petiole/internal/fleet/plan"
	"petiole/sync/auth"
	"petiole/sync/export"
	"petiole/sync/frame"
	"petiole/sync/session"
	"petiole/sync/transport"
	"petiole/sync/transport/tcp"
)

// An invited edge authenticates with its device key alone. To join, it presents its invitation's
// secret once, on a separate connection, and then reconnects with its key.

// topicJoin is the notice with the hub's response to a joining edge.
const topicJoin = "join"

// slowestJoin is the rate, in bytes a second, at which a response with many users must reach a joining edge.
const slowestJoin = 2 << 10

// finishJoin sends a joining edge the hub's response and closes the connection.
func (c *edgeConn) finishJoin(ctl transport.Lane, w *frame.Welcome) {
	b := w.Append(nil)
	b = (&frame.Request{Topic: topicJoin, Data: c.id.Joined()}).Append(b)
	patience := session.HelloTimeout + time.Duration(len(b)/slowestJoin)*time.Second
	ctl.SetWriteDeadline(time.Now().Add(patience))
	c.h.reviewReplaced(c.id)
	if _, err := ctl.Write(b); err == nil {
		c.h.log.Info("edge joined", "edge", c.id.EdgeID, "name", c.id.Name, "addr", c.id.Addr)
		select { // the edge disconnects when it has read the response
		case <-c.Context().Done():
		case <-time.After(patience):
		}
	}
	c.Conn().Close(&frame.Error{Text: "joined"})
}

// reviewReplaced checks the connected edges again after the edge id has joined. It disconnects
// those that the new edge replaces: an invited edge with the same name, or the same device under
// another name. An edge that was not invited loses its rights if its name now addresses the new edge.
func (h *Hub) reviewReplaced(id *auth.Identity) {
	for _, c := range h.invitedConns(id.User, id.EdgeID) {
		h.review(c)
	}
	isNamesake := namesakesOf(id.Name)
	for _, c := range h.uninvitedConns() {
		hasOwnRights := !c.id.Rights().IsZero()
		displaced := hasOwnRights && h.opts.Rights != nil && h.opts.Rights(c.id) == nil // it may be named like the prefix
		if displaced || isNamesake(c.id) {
			h.review(c)
		}
	}
}

// ReviewNamesakes checks the rights of the connected edges that were not invited but use the name
// of an invited edge. They lose the rights that come with that name.
func (h *Hub) ReviewNamesakes(names ...string) {
	isNamesake := namesakesOf(names...)
	for _, c := range h.uninvitedConns() {
		if isNamesake(c.id) {
			h.review(c)
		}
	}
}

// namesakesOf returns a predicate for the edges that use one of the names.
func namesakesOf(names ...string) func(*auth.Identity) bool {
	tokens := map[string]bool{}
	for _, name := range names {
		tokens[plan.Token(name)], tokens[plan.Spell(name)] = true, true
	}
	return func(id *auth.Identity) bool { return tokens[plan.Token(id.Name)] }
}

// JoinOptions say how an edge joins a hub.
type JoinOptions struct {
	URLs   []string
	TLS    auth.ClientTLS
	Device nkeys.KeyPair // see auth.LoadDevice
	Secret string        // the invitation's secret
	Site   bool          // as in [EdgeConfig]
	// Name and Software identify the edge in the hub's log if it is refused.
	Name, Software string
	Timing         Timing
	Network        network.Network     // nil: the system's
	Transport      transport.Transport // nil: QUIC on Network
	TCP            *tcp.Transport      // nil: no TCP
	// Only and Proxy are Transport and Proxy of [EdgeConfig].
	Only  string
	Proxy *httpproxy.Proxy
}

// newEdge returns an edge without exports.
func (o *JoinOptions) newEdge() (*Edge, error) {
	e, err := NewEdge(EdgeOptions{
		Config: EdgeConfig{
			URLs:      o.URLs,
			Name:      o.Name,
			Site:      o.Site,
			TLS:       o.TLS,
			Auth:      auth.Login{Invitation: o.Secret},
			Timing:    o.Timing,
			Transport: o.Only,
			Proxy:     o.Proxy,
		},
		Device:    o.Device,
		Sources:   noExports{},
		States:    noExports{},
		Software:  o.Software,
		Network:   o.Network,
		Transport: o.Transport,
		TCP:       o.TCP,
	})
	if err == nil {
		e.proxyGate.least = maxProxyPause // a mistyped password is tried once
	}
	return e, err
}

// Answers reports whether a trusted hub runs at one of the URLs. It only shakes hands, because that hub would take
// a hello for its edge's return without exports. It waits for as long as one attempt by each transport may take.
func Answers(ctx context.Context, o JoinOptions) bool {
	e, err := o.newEdge()
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, e.conf.Timing.quicLead()+2*e.conf.Timing.Attempt)
	defer cancel()
	var answered atomic.Bool
	var wg sync.WaitGroup
	for _, t := range e.targets {
		wg.Go(func() {
			e.try(ctx, t, e.single(), func(d *dialed, err error) {
				if err == nil {
					answered.Store(true)
					d.discard()
					cancel()
				}
			})
		})
	}
	wg.Wait()
	return answered.Load()
}

// Join registers the device key with a hub, and returns the hub's response. It retries until ctx
// ends. It gives up earlier with a [*frame.Error] if the hub refuses, or with a [*auth.CertError]
// if no URL leads to a trusted hub. If the response was lost, Join may be called again with the
// same secret and device.
func Join(ctx context.Context, o JoinOptions) ([]byte, error) {
	welcome := make(chan []byte, 1)
	e, err := o.newEdge()
	if err != nil {
		return nil, err
	}
	e.respond = func(_ context.Context, topic string, data []byte) ([]byte, error) {
		if topic == topicJoin {
			select {
			case welcome <- data:
			default:
			}
		}
		return nil, nil
	}
	failures := make(chan failure)
	done := make(chan struct{})
	e.failed = func(f failure) {
		select {
		case failures <- f:
		case <-done:
		}
	}
	e.Restarting() // the real link follows, and the hub would not confirm a final report on this one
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
			if f.kind == failureCert {
				untrusted[f.url] = true
			}
			var fe *frame.Error
			if errors.As(f.err, &fe) && final(fe.Code) || len(untrusted) == len(o.URLs) {
				return nil, f.err
			}
		case <-ctx.Done():
			if last == nil {
				last = fmt.Errorf("no answer from %v; check that the hub runs and that its UDP port is open on the way to it", o.URLs)
				if problems := e.targets[0].tcpProblems(); problems != "" {
					last = fmt.Errorf("%w. %s", last, problems)
				}
			}
			return nil, last
		}
	}
}

// final reports whether a refusal with this code is permanent.
func final(c frame.Code) bool {
	switch c {
	case frame.CodeAuth, frame.CodeDenied, frame.CodeVersion, frame.CodeProtocol, frame.CodeTooLarge:
		return true
	}
	return false
}

// failure describes one failed attempt to reach a hub.
type failure struct {
	kind, url string
	err       error
}

// noExports is the empty Sources and StateStore of an edge that only joins.
type noExports struct{}

func (noExports) Stream(string, string) (export.Source, bool) { return nil, false }
func (noExports) WatchStreams(func()) func()                  { return func() {} }
func (noExports) Get(string) ([]byte, error)                  { return nil, nil }
func (noExports) Put(string, []byte) error                    { return nil }
