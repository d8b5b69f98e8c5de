package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"sync/atomic"

	"petiole/hub/cluster/multiraft"
	"petiole/hub/cluster/routes"
	"petiole/internal/jetstream/api"
)

// The names of the services that nodes call on each other.
const (
	snapshotService  = "cluster.snapshot"
	pollService      = "cluster.news"
	metaService      = "cluster.meta"
	settleService    = "cluster.settle"
	stepDownService  = "cluster.stepdown"
	reportService    = "cluster.report"
	digestService    = "cluster.digest"
	erasureService   = "cluster.erasure"
	donationService  = "cluster.donation"
	historyService   = "cluster.history"
	sizeService      = "cluster.size"
	readIndexService = "cluster.readindex"
)

// transport carries Raft messages over the mesh, to and from the nodes that [checkPeer] accepts.
type transport struct {
	dir  *directory
	mesh atomic.Pointer[routes.Mesh] // set before any other node is accepted for Raft messages
}

func (t *transport) Send(to multiraft.NodeID, lane multiraft.Lane, frame []byte) {
	switch name, ok := t.dir.routes.Load().names[to]; {
	case !ok:
	case lane == multiraft.Entries:
		t.mesh.Load().Send(name, routes.Entries, frame)
	default:
		t.mesh.Load().Send(name, routes.Control, frame)
	}
}

func (t *transport) Dial(ctx context.Context, to multiraft.NodeID) (net.Conn, error) {
	name, ok := t.dir.routes.Load().names[to]
	if !ok {
		return nil, fmt.Errorf("node %d is not connected", to)
	}
	return t.mesh.Load().Dial(ctx, name, snapshotService)
}

func (t *transport) receive(h *multiraft.Host) {
	t.mesh.Load().OnFrame(func(from string, lane routes.Lane, frame []byte) {
		switch number, ok := t.dir.routes.Load().numbers[from]; {
		case !ok:
		case lane == routes.Entries:
			h.Receive(number, multiraft.Entries, frame)
		default:
			h.Receive(number, multiraft.Control, frame)
		}
	})
	t.mesh.Load().OnIdle(h.Idle)
	t.mesh.Load().AcceptLasting(snapshotService, func(from string, c net.Conn) {
		if number, ok := t.dir.routes.Load().numbers[from]; ok {
			h.ServeSnapshot(number, c)
		} else {
			c.Close()
		}
	})
}

// envelope wraps a service's response. If Err is set, the service has refused the request, and a
// retry would not help. A call that fails in any other way may be retried.
type envelope[A any] struct {
	Answer A
	Err    *api.Error `json:",omitempty"`
}

type handler[Q, A any] func(ctx context.Context, from string, req Q) (A, error)

func serve[Q, A any](m *routes.Mesh, service string, h handler[Q, A]) {
	m.Serve(service, func(ctx context.Context, from string, b []byte) ([]byte, error) {
		var req Q
		var out envelope[A]
		err := json.Unmarshal(b, &req)
		if err == nil {
			out.Answer, err = h(ctx, from, req)
		}
		out.Err = permanentError(err)
		if err != nil && out.Err == nil {
			return nil, err
		}
		return json.Marshal(out)
	})
}

// permanentError returns err as an API error if a retry would not help, and otherwise nil.
func permanentError(err error) *api.Error {
	if e, ok := errors.AsType[*api.Error](err); ok && !errors.Is(e, api.ErrClusterNotAvail) {
		return e
	}
	return nil
}

var errUntrusted = errors.New("the calling node is not a member of this cluster")

// membersOnly restricts a handler to the trusted nodes of this cluster.
func membersOnly[Q, A any](n *Node, h handler[Q, A]) handler[Q, A] {
	return func(ctx context.Context, from string, req Q) (resp A, _ error) {
		if !n.dir.contact(from).trusted() {
			return resp, errUntrusted
		}
		return h(ctx, from, req)
	}
}

func call[A any](ctx context.Context, n *Node, node, service string, req any) (A, error) {
	var in envelope[A]
	m := n.net.mesh.Load()
	if m == nil {
		return in.Answer, routes.ErrNotSent
	}
	b, err := json.Marshal(req)
	if err == nil {
		b, err = m.Call(ctx, node, service, b)
	}
	if err == nil {
		err = json.Unmarshal(b, &in)
	}
	if err == nil && in.Err != nil {
		err = in.Err
	}
	return in.Answer, err
}
