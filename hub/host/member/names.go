package member

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/routes"
	"petiole/internal/base/retry"
	"petiole/internal/fleet/names"
	"petiole/internal/jetstream/lifecycle"
)

const (
	namesService = "names"
	// namesPause is the least time between two reads of a source, so that a wave of returning edges
	// takes few calls.
	namesPause = 50 * time.Millisecond
	// namesRetry is the pause after a failed read.
	namesRetry = 2 * time.Second
)

// nameExchange copies the claims of all other nodes and clusters into this node's directory. Each
// read waits at its source until something has changed, so an idle hub sends nothing.
type nameExchange struct {
	names   *names.Directory
	mesh    *routes.Mesh
	gateway *gateway.Gateway // may be nil

	changed lifecycle.Signal // a node or a cluster may have become reachable
	stop    context.CancelFunc
	running sync.WaitGroup

	mu      sync.Mutex
	reading map[names.ClaimOrigin]bool
}

func startNameExchange(d *names.Directory, m *routes.Mesh, g *gateway.Gateway) *nameExchange {
	x := &nameExchange{names: d, mesh: m, gateway: g, changed: lifecycle.NewSignal(), reading: map[names.ClaimOrigin]bool{}}
	m.Serve(namesService, x.serve(names.OwnClaims))
	m.Watch(func(routes.Peer, bool) { x.changed.Wake() })
	if g != nil {
		g.Serve(namesService, x.serve(names.ClusterClaims))
		g.OnConnected(x.changed.Wake)
		g.SetForeign(d.Foreign)
	}
	ctx, stop := context.WithCancel(context.Background())
	x.stop = stop
	x.running.Go(func() { x.follow(ctx) })
	return x
}

func (x *nameExchange) close() {
	x.stop()
	x.running.Wait()
}

func (x *nameExchange) serve(scope names.Scope) func(context.Context, string, []byte) ([]byte, error) {
	return func(ctx context.Context, _ string, doc []byte) ([]byte, error) {
		var after names.Cursor
		if err := json.Unmarshal(doc, &after); err != nil {
			return nil, err
		}
		changes, err := x.names.Await(ctx, scope, after)
		if err != nil {
			return nil, err
		}
		return json.Marshal(changes)
	}
}

// follow keeps one reader running for each reachable source.
func (x *nameExchange) follow(ctx context.Context) {
	for {
		select {
		case <-x.changed:
		case <-ctx.Done():
			return
		}
		for _, p := range x.mesh.Peers() {
			x.start(ctx, names.ClaimOrigin{Node: p.Name})
		}
		if x.gateway != nil {
			for _, cluster := range x.gateway.Clusters() {
				x.start(ctx, names.ClaimOrigin{Cluster: cluster})
			}
		}
	}
}

func (x *nameExchange) start(ctx context.Context, src names.ClaimOrigin) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.reading[src] {
		return
	}
	x.reading[src] = true
	x.running.Go(func() {
		pause := namesRetry
		if x.read(ctx, src) {
			x.names.Lose(src)
			pause = namesPause
		}
		retry.Sleep(ctx, pause)
		x.mu.Lock()
		delete(x.reading, src)
		x.mu.Unlock()
		x.changed.Wake()
	})
}

// read applies a source's changes until a call fails. It reports whether the source has answered.
func (x *nameExchange) read(ctx context.Context, src names.ClaimOrigin) (answered bool) {
	var cursor names.Cursor
	for {
		doc, err := json.Marshal(cursor)
		if err == nil && src.Node != "" {
			doc, err = x.mesh.Call(ctx, src.Node, namesService, doc)
		} else if err == nil {
			doc, err = x.gateway.Call(ctx, src.Cluster, namesService, doc)
		}
		var changes names.Changes
		if err != nil || json.Unmarshal(doc, &changes) != nil {
			return answered
		}
		x.names.Apply(src, &changes)
		cursor, answered = changes.Cursor, true
		retry.Sleep(ctx, namesPause)
	}
}
