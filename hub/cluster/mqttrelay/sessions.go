// Package mqttrelay lets MQTT clients connect to any node of a cluster. It passes their calls to the
// leaders of the two streams that an account has for MQTT, and tells the broker which streams a
// confirmation must wait for.
//
//	sessions.go   creates the streams, and finds their leaders
//	connect.go    opens a session, and follows a change of leaders
//	retained.go   stores and reads retained messages
//	expected.go   keeps the broker's expectations equal to the meta state
//	gateways.go   confirms the queues' filters for other clusters
//	bridges.go    chooses the node that dials for a bridge, and shares its state
//	link.go       the calling end of a connection to a leader
//	serve.go      the leader's end
//	wire.go       what the two exchange
package mqttrelay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"petiole/hub/cluster"
	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/routes"
	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/requests"
	"petiole/internal/nats/broker"
)

// callWait limits a call whose caller has no deadline of its own.
const callWait = 10 * time.Second

// Options names the parts of a node. All are required.
type Options struct {
	Broker  *broker.Server
	Engine  *jetstream.Engine
	Mesh    *routes.Mesh
	Cluster *cluster.Node
	Log     *slog.Logger
	// SettleGateways waits briefly until the other clusters know the subscriptions of this one.
	SettleGateways func(context.Context)
	// AwaitGateways waits briefly after a start, until this node knows what the other clusters capture.
	AwaitGateways func(context.Context)
}

// Relay implements [mqttsession.Service] for a cluster, and reaches its retained messages.
type Relay struct {
	o        Options
	ctx      context.Context // ends with Close
	cancel   context.CancelFunc
	wg       sync.WaitGroup
	serving  atomic.Pointer[serving] // nil until Serve
	synced   atomic.Bool             // the meta state has caught up since the start
	expected expectations
	bridges  atomic.Pointer[func() []fleet.Bridge] // nil until ServeBridges

	mu    sync.Mutex
	links map[linkKey]*link
}

// serving is what one call of [Relay.Serve] has set.
type serving struct {
	mqttsession.Options
	maxRetained int64
	replicas    int
	local       mqttsession.Service
	adjusted    sync.Map // the keys of the streams whose number of replicas has been checked
}

var _ mqttsession.Service = (*Relay)(nil)

// New returns a relay that refuses all calls until [Relay.Serve]. Call it before the mesh starts.
func New(o Options) *Relay {
	r := &Relay{o: o, links: map[linkKey]*link{}}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	o.Mesh.Accept(service, r.accept)
	o.Mesh.Serve(ServiceConfirm, r.serveConfirm)
	o.Mesh.Serve(serviceBridges, r.serveBridges)
	return r
}

// Serve makes the node serve MQTT. A later call changes the settings. If replicas is 0, each
// stream grows to three replicas as nodes join.
func (r *Relay) Serve(o mqttsession.Options, maxRetained int64, replicas int) {
	r.o.Engine.SetMaxRetained(maxRetained)
	o.HoldWills = r.holdWills(o.HoldWills)
	if r.serving.Swap(&serving{Options: o, maxRetained: maxRetained, replicas: replicas, local: r.o.Engine.ServeSessions(o)}) == nil {
		r.o.Broker.LocateQueues(r.locateQueue)
		r.o.Broker.ConfirmStreams(api.MQTTQueue, r.confirmStreams)
		r.spawn(r.followStreams)
	}
}

// Close ends all connections to other nodes. Call it after the clients have gone.
func (r *Relay) Close() {
	r.mu.Lock()
	r.cancel()
	r.mu.Unlock()
	r.wg.Wait()
}

// spawn runs fn on a goroutine that Close waits for. After Close it reports false instead.
func (r *Relay) spawn(fn func()) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx.Err() == nil {
		r.wg.Go(fn)
	}
	return r.ctx.Err() == nil
}

// Settle waits until the other nodes and clusters know this node's subscriptions and, for a persistent session,
// those of the account's queue. A node that does not answer learns them when it does.
func (r *Relay) Settle(ctx context.Context, account string, persistent bool) {
	_ = r.o.Mesh.Settle(ctx)
	if persistent {
		_, _ = r.ask(ctx, api.MQTTQueue, &request{Op: opSettle, Account: account})
	}
	r.o.SettleGateways(ctx)
}

// RouteBroken is [mqttsession.Options.RouteBroken].
func (r *Relay) RouteBroken(since time.Time) {
	if s := r.serving.Load(); s != nil && s.RouteBroken != nil {
		s.RouteBroken(since)
	}
}

// locateQueue implements [broker.QueueLocator].
func (r *Relay) locateQueue(account string) (name string, leader broker.ConfirmationPeer) {
	node, exists := r.o.Cluster.Leader(account, api.MQTTQueue)
	if !exists {
		return "", nil
	}
	return api.MQTTQueue, r.o.Mesh.ConfirmationPeer(node)
}

// create creates one of an account's two streams, unless it exists.
func (r *Relay) create(ctx context.Context, account, name string) error {
	s := r.serving.Load()
	if s == nil {
		return r.notServing()
	}
	if have := r.o.Cluster.State().Stream(account, name); have != nil {
		if _, done := s.adjusted.LoadOrStore(have.Key(), true); !done {
			r.spawn(func() { r.adjust(s, have) })
		}
		return nil
	}
	cfg := mqttsession.QueueConfig(s.Limits)
	if name == api.MQTTRetained {
		cfg = mqttsession.RetainedConfig(s.maxRetained)
	}
	normal, refused := requests.NormalizeClustered(s.withReplicas(cfg, 1))
	if refused != nil {
		return refused
	}
	if _, err := r.o.Cluster.CreateStream(ctx, account, normal); err != nil && !errors.Is(err, api.ErrStreamNameExist) {
		return fmt.Errorf("create the stream %s: %w", name, err)
	}
	return nil
}

// withReplicas returns cfg with the configured number of replicas. If there is none, the stream grows
// from the given number.
func (s *serving) withReplicas(cfg api.StreamConfig, otherwise int) *api.StreamConfig {
	cfg.Replicas = cmp.Or(s.replicas, otherwise)
	if s.replicas == 0 {
		cfg.Metadata = maps.Clone(cfg.Metadata)
		cfg.Metadata[api.MetaGrow] = "true"
	} else if _, grows := cfg.Metadata[api.MetaGrow]; grows {
		cfg.Metadata = maps.Clone(cfg.Metadata)
		delete(cfg.Metadata, api.MetaGrow)
	}
	return &cfg
}

// adjust gives a stream the configured number of replicas. The setting may have changed, or the stream
// may come from a single hub.
func (r *Relay) adjust(s *serving, have *meta.Stream) {
	if !have.Config.IsMQTT() {
		return
	}
	want := s.withReplicas(have.Config, have.Config.Replicas)
	if want.Replicas == have.Config.Replicas && maps.Equal(want.Metadata, have.Config.Metadata) {
		return
	}
	if err := r.o.Cluster.UpdateStream(r.ctx, have.Account, want); err != nil && r.ctx.Err() == nil {
		r.o.Log.Warn("an MQTT stream keeps its number of replicas; check mqtt.stream_replicas, and reload to try again", "stream", have.Key().String(), "err", err)
	}
}

// leader waits until one of an account's two streams has a leader.
func (r *Relay) leader(ctx context.Context, account, name string) (node string, err error) {
	if node, err = r.o.Cluster.AwaitLeader(ctx, account, name); err != nil {
		return "", fmt.Errorf("the stream %s has no leader: %w", name, err)
	}
	return node, nil
}

// local returns this node's session service if it leads the stream.
func (r *Relay) local(account, name string) (mqttsession.Service, error) {
	s := r.serving.Load()
	if s == nil {
		return nil, r.notServing()
	}
	if st, ok := r.o.Engine.StreamOf(account, name); !ok || !st.Leading() {
		return nil, errMoved
	}
	return s.local, nil
}

func (r *Relay) notServing() error {
	return fmt.Errorf("node %q does not serve MQTT: give every node with JetStream an mqtt block", r.o.Mesh.Name())
}

// retryPause is the pause before a call is repeated because its stream's leader has changed.
const retryPause = 50 * time.Millisecond

// atLeader calls fn with the leader of a stream. It repeats the call while that fails because the
// leadership is moving.
func (r *Relay) atLeader(ctx context.Context, account, name string, fn func(node string) error) error {
	for {
		node, err := r.leader(ctx, account, name)
		if err == nil {
			err = fn(node)
		}
		if !errors.Is(err, errMoved) || !retry.Sleep(ctx, retryPause) {
			return err
		}
	}
}

// ask sends a request to the leader of a stream, which may be this node, and returns the response.
func (r *Relay) ask(ctx context.Context, name string, req *request) (res *response, err error) {
	err = r.atLeader(ctx, req.Account, name, func(node string) (err error) {
		if node == r.o.Mesh.Name() {
			res = new(response)
			return r.query(ctx, req, res)
		}
		res, err = r.link(node, req.Account, name).call(ctx, req)
		return err
	})
	return res, err
}

// List implements [mqttsession.Service].
func (r *Relay) List(ctx context.Context, account string) ([]mqttsession.Info, error) {
	res, err := r.ask(ctx, api.MQTTQueue, &request{Op: opList, Account: account})
	switch {
	case errors.Is(err, api.ErrStreamNotFound):
		return nil, nil
	case err != nil:
		return nil, unavailable(err)
	}
	return res.Sessions, nil
}

// Totals counts the persistent sessions and queued messages of all accounts, whichever nodes lead them.
// It does not wait for an election.
func (r *Relay) Totals(ctx context.Context) (sessions int, queued uint64, err error) {
	for s := range r.o.Cluster.State().All() {
		if !mqttsession.IsQueue(&s.Config) {
			continue
		}
		if node, _ := r.o.Cluster.Leader(s.Account, api.MQTTQueue); node == "" {
			return 0, 0, errMoved
		}
		res, err := r.ask(ctx, api.MQTTQueue, &request{Op: opTotals, Account: s.Account})
		if err != nil {
			return 0, 0, unavailable(err)
		}
		sessions, queued = sessions+res.Stats.Sessions, queued+res.Stats.Messages
	}
	return sessions, queued, nil
}

// Remove implements [mqttsession.Service].
func (r *Relay) Remove(ctx context.Context, account, clientID string) error {
	_, err := r.ask(ctx, api.MQTTQueue, &request{Op: opRemove, Account: account, Name: clientID})
	if errors.Is(err, api.ErrStreamNotFound) {
		return mqttsession.ErrNotFound
	}
	return unavailable(err)
}
