package link

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/sync/auth"
	"petiole/sync/carrier"
	"petiole/sync/export"
	"petiole/sync/frame"
	"petiole/sync/session"
)

// Edges that were invited are known by their device keys alone. One that joins shows the
// secret of its invitation once, on a connection for that, and comes back with its key.

// topicJoin is what a hub's answer to an edge that joins is about.
const topicJoin = "join"

// letIn tells an edge that it has joined.
func (c *edgeConn) letIn(ctl carrier.Lane, w *frame.Welcome) {
	b := w.Append(nil)
	b = (&frame.Ask{About: topicJoin, Data: c.id.Joined()}).Append(b)
	ctl.SetWriteDeadline(time.Now().Add(session.HelloTimeout))
	c.h.outdo(c.id)
	if _, err := ctl.Write(b); err == nil {
		c.h.log.Info("edge joined", "edge", c.id.EdgeID, "name", c.id.Name, "addr", c.id.Addr)
		select { // it leaves when it has read that
		case <-c.Context().Done():
		case <-time.After(session.HelloTimeout):
		}
	}
	c.Conn().Close(&frame.Error{Text: "joined"})
}

// outdo ends the connections of edges whose name id has now, and that of its own device
// under another name.
func (h *Hub) outdo(id *auth.Identity) {
	for _, c := range h.conns() {
		if c.id.Invited() && (c.id.User == id.User || c.id.EdgeID == id.EdgeID) {
			h.review(c)
		}
	}
}

// JoinOptions say how an edge joins a hub.
type JoinOptions struct {
	URLs   []string
	TLS    auth.ClientTLS
	Device nkeys.KeyPair // see auth.LoadDevice
	Secret string        // of the invitation
	// Name and Software are what the hub's log says of an edge that it refuses.
	Name, Software string
	Timing         Timing
	Carrier        carrier.Carrier // nil: QUIC
}

// Join has a hub let in the device key from now on, and returns what the hub says to the
// edge. It tries until ctx ends, unless the hub refuses with a [*frame.Error], or no URL leads
// to a hub that is trusted, a [*auth.CertError]. It may be called again with the same secret and
// device if the answer was lost.
func Join(ctx context.Context, o JoinOptions) ([]byte, error) {
	welcome := make(chan []byte, 1)
	e, err := NewEdge(EdgeOptions{
		Config:  EdgeConfig{URLs: o.URLs, Name: o.Name, TLS: o.TLS, Auth: auth.Login{Invitation: o.Secret}, Timing: o.Timing},
		Device:  o.Device,
		Sources: nothing{}, States: nothing{},
		Software: o.Software, Carrier: o.Carrier,
		Respond: func(_ context.Context, topic string, data []byte) ([]byte, error) {
			if topic == topicJoin {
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
