package site

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"petiole/hub/mesh"
	"petiole/hub/meta"
	"petiole/internal/app"
	"petiole/internal/jetstream/api"
	"petiole/internal/ops/admin"
	"petiole/internal/retry"
	"petiole/sync/export"
)

// The services that the nodes of a site offer each other.
const (
	holdService      = "site.hold"      // from the holder to a stream's leader
	releaseService   = "site.release"   // from the next holder; it returns when the link is closed
	heartbeatService = "site.heartbeat" // to the holder
	commandService   = "site.command"   // to the holder
)

type holdRequest struct {
	Stream meta.Key
	UID    [16]byte
	Hold   export.Hold
}

type commandRequest struct {
	Name    string
	Request []byte
}

var errNoHolder = errors.New("no node holds the link to head office now: if that lasts, start a majority of the nodes")

// serve registers the services. run runs a command of the link.
func (m *member) serve(run admin.Command) {
	routes := m.node().Mesh
	serve(routes, heartbeatService, m.answerHeartbeat)
	serve(routes, holdService, func(_ context.Context, _ string, q holdRequest) (any, error) {
		st, ok := m.app.Engine.StreamOf(q.Stream.Account, q.Stream.Name)
		if !ok || st.UID() != q.UID {
			return nil, api.ErrStreamNotFound
		}
		return struct{}{}, st.Hold(&q.Hold)
	})
	serve(routes, releaseService, func(ctx context.Context, _ string, _ struct{}) (any, error) {
		if t := m.last.Load(); t != nil {
			retry.SleepOrWake(ctx, callTimeout, t.ctx.Done())
		}
		return struct{}{}, nil
	})
	serve(routes, commandService, func(ctx context.Context, _ string, q commandRequest) (any, error) {
		if m.tenure.Load() == nil {
			return nil, errNoHolder
		}
		return run(ctx, q.Name, q.Request)
	})
}

// atHolder returns a command that runs on the holder's node.
func (m *member) atHolder(run admin.Command) admin.Command {
	return func(ctx context.Context, name string, request []byte) (any, error) {
		if m.tenure.Load() != nil || !m.app.Config().Joined() {
			return run(ctx, name, request)
		}
		q, _ := json.Marshal(commandRequest{name, request}) // strings and bytes always encode
		answer, err := m.node().Mesh.Call(ctx, holderOf(m.node().Cluster), commandService, q)
		if _, refused := errors.AsType[*mesh.RemoteError](err); err != nil && !refused {
			return nil, app.Exit(app.ExitUnavailable, fmt.Errorf("%w (%w)", errNoHolder, err))
		}
		return json.RawMessage(answer), err
	}
}

func serve[Q any](m *mesh.Mesh, service string, fn func(ctx context.Context, from string, request Q) (any, error)) {
	m.Serve(service, func(ctx context.Context, from string, request []byte) ([]byte, error) {
		var q Q
		if err := json.Unmarshal(request, &q); err != nil {
			return nil, err
		}
		answer, err := fn(ctx, from, q)
		if err != nil {
			return nil, err
		}
		return json.Marshal(answer)
	})
}

func call[A any](ctx context.Context, m *mesh.Mesh, node, service string, request any) (answer A, _ error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	b, err := json.Marshal(request)
	if err == nil {
		b, err = m.Call(ctx, node, service, b)
	}
	if err == nil {
		err = json.Unmarshal(b, &answer)
	}
	return answer, err
}
