package host

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"

	"petiole/hub/cluster/peering"
	"petiole/hub/cluster/routes"
	"petiole/hub/fleet/pool"
	"petiole/hub/host/member"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

// Call is a typed request that a node can send to other nodes, or to other clusters. Sent to the caller itself, as
// always at a single hub, it is a plain call of a function.
//
// Q and A travel as JSON under the service's name. Nodes of the previous release must understand all three.
type Call[Q, A any] struct {
	host    *Host
	service string
	answer  func(context.Context, Q) (A, error)
	far     bool // it goes to clusters
}

// Errors of a [Call].
var (
	ErrNotSent   = peering.ErrNotSent   // the peer is not connected
	ErrNoService = peering.ErrNoService // the peer does not know the call
	// ErrNoStream follows the name of a stream.
	ErrNoStream = errors.New("it is missing or offline: see `hub status`")
)

// NodeCall declares a call between the nodes of a cluster.
func NodeCall[Q, A any](h *Host, service string, answer func(context.Context, Q) (A, error)) *Call[Q, A] {
	h.OnJoin(func(m *member.Node) { routes.ServeJSON(m.Mesh, service, answer) })
	return &Call[Q, A]{host: h, service: service, answer: answer}
}

// ClusterCall declares a call between clusters. Any one node answers for its cluster.
func ClusterCall[Q, A any](h *Host, service string, answer func(context.Context, Q) (A, error)) *Call[Q, A] {
	h.OnJoin(func(m *member.Node) {
		if m.Gateway != nil {
			routes.ServeJSON(m.Gateway, service, answer)
		}
	})
	return &Call[Q, A]{host: h, service: service, answer: answer, far: true}
}

// Infallible adapts an answer that has its problems in it.
func Infallible[Q, A any](answer func(context.Context, Q) A) func(context.Context, Q) (A, error) {
	return func(ctx context.Context, q Q) (A, error) { return answer(ctx, q), nil }
}

// Reply is the outcome of a call at one peer.
type Reply[A any] struct {
	From   string // as in [Call.At]
	Answer A
	Err    error
}

// At asks one peer: a node, or else a cluster. "" is the caller's own.
func (c *Call[Q, A]) At(ctx context.Context, peer string, q Q) (A, error) {
	switch m := c.host.member; {
	case peer == "", !c.far && peer == m.Mesh.Name():
		return c.answer(ctx, q)
	case c.far:
		return routes.CallJSON[A](ctx, m.Gateway, peer, c.service, q)
	default:
		return routes.CallJSON[A](ctx, m.Mesh, peer, c.service, q)
	}
}

// Others names the other nodes that are up, or else all other clusters.
func (c *Call[Q, A]) Others() []string {
	switch m := c.host.member; {
	case m == nil, c.far && m.Gateway == nil:
		return nil
	case c.far:
		return m.Gateway.Known()
	default:
		return m.Mesh.PeerNames()
	}
}

// AtEach asks the peers at once, and yields their replies as they come.
func (c *Call[Q, A]) AtEach(ctx context.Context, peers []string, q Q) iter.Seq[Reply[A]] {
	return func(yield func(Reply[A]) bool) {
		replies := make(chan Reply[A], len(peers))
		for _, peer := range peers {
			go func() { replies <- c.reply(ctx, peer, q) }()
		}
		for range peers {
			if !yield(<-replies) {
				return
			}
		}
	}
}

// AtAll asks the caller's own and all [Call.Others] at once, and returns their replies in that order.
func (c *Call[Q, A]) AtAll(ctx context.Context, q Q) []Reply[A] {
	return c.AtAllWith(ctx, func(string) Q { return q })
}

// AtAllWith is like AtAll, with a request for each peer.
func (c *Call[Q, A]) AtAllWith(ctx context.Context, request func(peer string) Q) []Reply[A] {
	peers := append([]string{""}, c.Others()...)
	return Concurrently(peers, func(peer string) Reply[A] { return c.reply(ctx, peer, request(peer)) })
}

func (c *Call[Q, A]) reply(ctx context.Context, peer string, q Q) Reply[A] {
	a, err := c.At(ctx, peer, q)
	return Reply[A]{peer, a, err}
}

// AtLeader asks the node that leads a stream. That node may have lost the lead when the call arrives.
func (c *Call[Q, A]) AtLeader(ctx context.Context, id accounts.StreamID, q Q) (none A, _ error) {
	leader, err := c.host.awaitLeader(ctx, id)
	if err != nil {
		return none, err
	}
	return c.At(ctx, leader, q)
}

func (h *Host) awaitLeader(ctx context.Context, id accounts.StreamID) (peer string, err error) {
	if h.member != nil {
		peer, err = h.member.Cluster.AwaitLeader(ctx, id.Account, id.Name)
	} else if _, ok := h.Engine.StreamOf(id.Account, id.Name); !ok {
		err = api.ErrStreamNotFound
	}
	switch {
	case errors.Is(err, api.ErrStreamNotFound):
		return "", ErrNoStream
	case err != nil:
		return "", fmt.Errorf("it has no leader: start the nodes that hold it; `hub status` names them: %w", err)
	}
	return peer, nil
}

// ErrNoTracker says that no reachable node accepts edges.
var ErrNoTracker = pool.ErrNoTracker

// AtListener asks a node that accepts edges: this one, or else the one that runs the tracker. If there is none, it
// returns the zero answer.
func (c *Call[Q, A]) AtListener(ctx context.Context, q Q) (none A, _ error) {
	if c.host.Listener() != nil {
		return c.answer(ctx, q)
	}
	if m := c.host.member; m != nil {
		if peer := pool.TrackerNode(m.Mesh); peer != "" {
			return c.At(ctx, peer, q)
		}
	}
	return none, nil
}

// Concurrently asks all sources at once, and returns their answers in order.
func Concurrently[S, A any](sources []S, ask func(S) A) []A {
	answers := make([]A, len(sources))
	var asking sync.WaitGroup
	for i, source := range sources {
		asking.Go(func() { answers[i] = ask(source) })
	}
	asking.Wait()
	return answers
}
