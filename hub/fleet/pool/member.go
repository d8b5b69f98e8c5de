// Package pool makes the nodes of a cluster act as one hub for edges.
//
//	exports          go to their stream's leader                    leaders.go, hub/fleet/ingest
//	imports          come from their stream's leader                leaders.go, sync/imports
//	other clusters   serve both through the gateway                 far.go, far_streams.go
//	invited edges    are values in the meta state                   devices.go, hub/fleet/registry
//	URLs, keyring    are too; each node adds its own                listener.go, sync/link
//	the fleet        is tracked by one node, which polls the rest   owner.go, fleet.go, hub/fleet/tracker
//	completeness logs            are kept by the same node                      completeness.go, hub/fleet/tracker
//	their streams    grow to three replicas                         growth.go
//	nodes            poll each other, and balance their edges       nodes.go, spread.go
//
// Every node with JetStream is a [Member], because it may lead a stream that edges write to. A node
// that accepts connections from edges also has a [Listener]. Both start from the node's saved
// state, and catch up with the cluster in the background.
package pool

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/hub/cluster"
	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/routes"
	"petiole/hub/fleet/ingest"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/jetstream"
	"petiole/sync/imports"
)

// These are the names of the services that nodes call on each other through the mesh.
const (
	serviceExports     = "edges.exports"
	serviceFeed        = "edges.feed"
	serviceSince       = "edges.since"
	serviceConnected   = "edges.connected"
	serviceSaved       = "edges.saved"
	serviceReport      = "edges.report"
	serviceForget      = "edges.forget"
	serviceStreams     = "edges.streams"
	serviceReaders     = "edges.readers"
	serviceOutlines    = "edges.outlines"
	serviceShares      = "edges.shares"
	serviceBacklogs    = "edges.backlogs"
	serviceDamage      = "edges.damage"
	serviceAcknowledge = "edges.acknowledge"
	serviceAcks        = "edges.acks"
	serviceUse         = "edges.use"
	serviceFloors      = "edges.floors"
	serviceMostUsed    = "edges.most-used"
	serviceNode        = "edges.node"
	serviceOlder       = "edges.older"
	serviceMove        = "edges.move"
)

const (
	// callTimeout is the timeout of a call that the other node can answer from memory.
	callTimeout = time.Second
	// commitTimeout is the timeout of work that needs a majority of the nodes, or that makes
	// further calls.
	commitTimeout = 3 * time.Second
	// retryDelay is the pause after background work has failed.
	retryDelay = 500 * time.Millisecond
)

// Options configure a Member.
type Options struct {
	Engine  *jetstream.Engine
	Cluster *cluster.Node
	Mesh    *routes.Mesh
	Regions Regions
	// LinkedElsewhere is [tracker.Options.Elsewhere].
	LinkedElsewhere func(account, device string) bool
	// RecordEvent is [imports.HubOptions.RecordEvent].
	RecordEvent func(health.Condition)
	// Refilled is [ingest.Options.Refilled].
	Refilled func(account, stream string)
	Log      *slog.Logger
}

// Member is the part of a cluster node that stores and serves data for edges. It survives reloads
// of the configuration.
type Member struct {
	Targets  *ingest.Targets
	Imports  *imports.Hub
	Registry *registry.Registry

	o        Options
	work     *workers
	far      farStreams
	listener atomic.Pointer[Listener]

	describe atomic.Pointer[func() fleet.Node]
	surveyed atomic.Pointer[survey]
	ungrown  atomic.Pointer[health.List] // see [Member.Conditions]
	wanted   chan struct{}               // a signal to poll the other nodes for their state again
}

// NewMember registers the services. The mesh must not be started yet.
func NewMember(o Options) (*Member, error) {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	m := &Member{o: o, work: newWorkers(o)}
	m.SetDescribe(func() fleet.Node { return fleet.Node{Free: -1, Well: true} })
	m.wanted = make(chan struct{}, 1)
	m.surveyed.Store(&survey{})
	var err error
	if m.Registry, err = registry.OpenShared(registry.SharedOptions{
		Shared:  &sharedDevices{Node: o.Cluster},
		Former:  registry.Meta(o.Engine.Meta(), o.Log),
		Changed: m.review,
		Joined:  m.reviewNamesakes,
		Log:     o.Log,
		Require: func(protocol int) error { return o.Cluster.State().Require(protocol) },
	}); err != nil {
		return nil, err
	}
	m.Targets = ingest.New(ingest.Options{Engine: o.Engine, Cluster: leaders{o, serviceExports}, Revoked: m.revoked, Refilled: o.Refilled, Log: o.Log})
	o.Mesh.Accept(serviceExports, m.Targets.Serve)
	gateway.Accept(o.Mesh, serviceExports, m.Targets.Serve)
	m.Imports = imports.NewHub(imports.HubOptions{Engine: o.Engine, Cluster: leaders{o, serviceFeed}, Accepted: m.Registry, RecordEvent: o.RecordEvent, Log: o.Log})
	o.Mesh.Accept(serviceFeed, m.Imports.Serve)
	gateway.Accept(o.Mesh, serviceFeed, m.Imports.Serve)
	m.serveFleet()
	m.serveWhy()
	m.serveBuckets(edgesBucket)
	m.serveBuckets(completenessBucket)
	m.serveCompleteness()
	m.serveSources()
	m.serveKnownClients()
	m.serveNodes()
	return m, nil
}

// Start starts the background work. The cluster must have been started.
func (m *Member) Start() {
	m.work.followBy(m.o.Cluster.WatchStreams, func(context.Context) error {
		m.Targets.Reroute()
		m.Imports.Reroute()
		return nil
	})
	m.work.follow(func(context.Context) error { return m.Registry.Refresh() })
	m.work.follow(m.Registry.Adopt)
	m.work.wg.Go(m.keepSurvey)
	m.work.wg.Go(m.keepGrowing)
}

func (m *Member) revoked(edge string) bool {
	_, err := m.Registry.Find(edge)
	return err != nil
}

// review rechecks the connected edges of an account after another node has changed the registry of
// invited edges.
func (m *Member) review(account string) {
	if l := m.listener.Load(); l != nil {
		go l.Hub.Review(account)
	}
}

func (m *Member) reviewNamesakes(name string) {
	if l := m.listener.Load(); l != nil {
		go l.Hub.ReviewNamesakes(name)
	}
}

// Close ends the exports that are relayed between nodes. Call it after the listener's Close, and
// before the mesh's Close.
func (m *Member) Close() {
	m.work.stop()
	m.Targets.Close()
}

// workers is a set of goroutines that are stopped together.
type workers struct {
	o      Options
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

func newWorkers(o Options) *workers {
	ctx, cancel := context.WithCancel(context.Background())
	return &workers{o: o, ctx: ctx, cancel: cancel}
}

func (w *workers) stop() {
	w.cancel()
	w.wg.Wait()
}

// follow runs fn now and after each change in the cluster. If fn returns an error, follow retries
// it.
func (w *workers) follow(fn func(context.Context) error) { w.followBy(w.o.Cluster.Watch, fn) }

// followBy is like follow, for the changes that watch reports.
func (w *workers) followBy(watch func(func()) (cancel func()), fn func(context.Context) error) {
	changed := make(chan struct{}, 1)
	unwatch := watch(func() {
		select {
		case changed <- struct{}{}:
		default:
		}
	})
	w.wg.Go(func() {
		defer unwatch()
		for w.ctx.Err() == nil {
			ctx, cancel := context.WithTimeout(w.ctx, commitTimeout)
			err := fn(ctx)
			cancel()
			var retry <-chan time.Time
			if err != nil {
				w.o.Log.Debug("cannot synchronize the data about edges with the cluster; retrying", "error", err)
				retry = time.After(retryDelay)
			}
			select {
			case <-w.ctx.Done():
			case <-changed:
			case <-retry:
			}
		}
	})
}

// everyNode lists this node and all that are up.
func (m *Member) everyNode() []routes.Peer {
	return append([]routes.Peer{{Name: m.o.Mesh.Name()}}, m.o.Mesh.Peers()...)
}

// callAll calls this node and all nodes that are up, and returns the responses that arrive in time,
// by node. It skips the node that runs the edge tracker if a call to it has just timed out, so that
// one report waits for a hung node only once.
func callAll[A any](l *Listener, service string, req any) map[string]A {
	m, hung := l.m.o.Mesh, l.owner.hung.Load()
	nodes := slices.DeleteFunc(l.m.everyNode(), func(p routes.Peer) bool {
		return hung != nil && hung.node == p.Name && p.Name != m.Name() && time.Since(hung.at) < callTimeout
	})
	return callEach[A](m, nodes, service, req)
}

// callEach calls nodes, and returns the responses that arrive in time, by node.
func callEach[A any](m *routes.Mesh, nodes []routes.Peer, service string, req any) map[string]A {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	var (
		wg        sync.WaitGroup
		mu        sync.Mutex
		responses = map[string]A{}
	)
	for _, p := range nodes {
		wg.Go(func() {
			if a, err := routes.CallJSON[A](ctx, m, p.Name, service, req); err == nil {
				mu.Lock()
				defer mu.Unlock()
				responses[p.Name] = a
			}
		})
	}
	wg.Wait()
	return responses
}
