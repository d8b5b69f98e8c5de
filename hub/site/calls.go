package site

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"petiole/hub/cluster/routes"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/sync/export"
)

// The services that the nodes of a site offer each other.
const (
	holdService      = "site.hold"      // from the link leader to a stream's leader
	releaseService   = "site.release"   // from the next link leader; it returns when the link is closed
	heartbeatService = "site.heartbeat" // to the link leader
	refusalsService  = "site.refusals"  // to the link leader
	collectService   = "site.collect"   // from the link leader; it returns when that has the node's refusals
	unstoredService  = "site.unstored"  // from the link leader
	commandService   = "site.command"   // to the link leader
)

type holdRequest struct {
	Stream accounts.StreamID
	UID    [16]byte
	Hold   export.Hold
}

type commandRequest struct {
	Name    string
	Request []byte
}

var errNoLinkLeader = errors.New("no node holds the link to head office now: if that lasts, start a majority of the nodes")

// serve registers the services. run runs a command of the link.
func (m *participant) serve(run admin.Command) {
	links := m.node().Mesh
	routes.ServeJSON(links, heartbeatService, m.answerHeartbeat)
	routes.ServeJSON(links, refusalsService, m.acceptRefusals)
	routes.ServeJSON(links, unstoredService, func(context.Context, struct{}) (any, error) { return m.server.Unstored(), nil })
	routes.ServeJSON(links, collectService, func(ctx context.Context, leader string) (any, error) {
		return struct{}{}, m.forwardRefusals(ctx, leader)
	})
	routes.ServeJSON(links, holdService, func(_ context.Context, q holdRequest) (any, error) {
		st, ok := m.server.Engine.StreamOf(q.Stream.Account, q.Stream.Name)
		if !ok || st.UID() != q.UID {
			return nil, api.ErrStreamNotFound
		}
		return struct{}{}, st.Hold(&q.Hold)
	})
	routes.ServeJSON(links, releaseService, func(ctx context.Context, _ struct{}) (any, error) {
		if t := m.last.Load(); t != nil {
			retry.SleepOrWake(ctx, callTimeout, t.ctx.Done())
		}
		return struct{}{}, nil
	})
	routes.ServeJSON(links, commandService, func(ctx context.Context, q commandRequest) (any, error) {
		if m.term.Load() == nil {
			return nil, errNoLinkLeader
		}
		return run(ctx, q.Name, q.Request)
	})
}

// atLinkLeader returns a command that runs on the link leader's node.
func (m *participant) atLinkLeader(run admin.Command) admin.Command {
	return func(ctx context.Context, name string, request []byte) (any, error) {
		if m.term.Load() != nil || !m.server.Config().Joined() {
			return run(ctx, name, request)
		}
		answer, err := routes.CallJSON[json.RawMessage](ctx, m.node().Mesh, linkLeaderOf(m.node().Cluster), commandService, commandRequest{name, request})
		if _, refused := errors.AsType[*routes.RemoteError](err); err != nil && !refused {
			return nil, node.Exit(node.ExitUnavailable, fmt.Errorf("%w (%w)", errNoLinkLeader, err))
		}
		return answer, err
	}
}

func call[A any](ctx context.Context, m *routes.Mesh, node, service string, request any) (A, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return routes.CallJSON[A](ctx, m, node, service, request)
}
