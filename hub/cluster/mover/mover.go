// Package mover moves streams between clusters while clients use them. README.md explains the protocol.
package mover

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/hub/cluster"
	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/routes"
	"petiole/internal/base/health"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/access/accounts"
)

const (
	retryPause  = 100 * time.Millisecond // the first delay before a failed step is repeated
	maxPause    = time.Second
	callTimeout = 5 * time.Second
	// patience is how long a move may be stuck before the check fails. It outlasts a restart.
	patience = time.Minute
	// haltPatience is the same for a halted stream, whose clients have got errors by then.
	haltPatience = 5 * time.Second
)

// Options configure a mover. Readers and RecordEvent may be nil.
type Options struct {
	Name    string // the cluster's
	Cluster *cluster.Node
	Mesh    *routes.Mesh
	Gateway *gateway.Gateway
	Router  Router
	Readers Readers
	// CheckEdges refuses the move of a stream that an edge could not reach afterwards. Only a node with JetStream calls it.
	CheckEdges  func(ctx context.Context, account, stream string) error
	RecordEvent func(health.Condition)
	Log         *slog.Logger
}

// Router is what a mover needs of package router.
type Router interface {
	// SettleGateways waits briefly until all nodes route by this node's meta state.
	SettleGateways(context.Context)
	// RefreshCatalog announces this cluster's streams as of a log index of the meta state.
	RefreshCatalog(ctx context.Context, index uint64) error
	// LoadAccount fails unless an account has JetStream here.
	LoadAccount(ctx context.Context, account string) error
}

// Readers checks that the sinks and deliveries of a stream go on in its new cluster. Its errors are refusals.
type Readers interface {
	// Leaving lists them, at the source.
	Leaving(context.Context, accounts.StreamID) ([]Reader, error)
	// Arriving checks one of them, at a node of the target.
	Arriving(context.Context, accounts.StreamID, Reader) error
}

// Reader is a sink with the position that the source has read. For a delivery it is zero.
type Reader struct {
	Sink     string
	Sequence uint64
	Time     time.Time
}

// Mover is one node's part in all moves.
type Mover struct {
	o    Options
	self string
	life *lifecycle.Group

	mu       sync.Mutex
	drivers  map[*driver]struct{}
	arrivals map[meta.MoveID]*arrival
}

// New registers the mover's services. Call it before the cluster, the mesh and the gateway start.
func New(o Options) *Mover {
	m := &Mover{o: o, self: o.Mesh.Name(), life: lifecycle.New(nil), drivers: map[*driver]struct{}{}, arrivals: map[meta.MoveID]*arrival{}}
	o.Mesh.Serve(callService, m.serve)
	o.Gateway.Serve(callService, m.serve)
	if m.stores() {
		gateway.Accept(o.Mesh, copyService, m.acceptCopy)
		o.Cluster.ReportMoves(m.progress)
	}
	return m
}

// stores reports whether this node has JetStream.
func (m *Mover) stores() bool { return m.o.Cluster.Host() != nil }

// Start continues the moves that the meta state records.
func (m *Mover) Start() {
	if m.stores() {
		m.life.Go(m.supervise)
		m.life.Go(m.watchCatalogs)
	}
}

// Stop ends all work.
func (m *Mover) Stop() {
	m.life.BeginClose()
	m.life.Cancel()
	m.life.Seal()
}

// Wait waits for the goroutines after Stop. Close the cluster first, because they may wait for a commit.
func (m *Mover) Wait() { m.life.Wait() }

// task is this node's work in one phase of a move.
type task struct {
	meta.MoveID
	phase meta.MovePhase
}

// work returns what this node has to do for a move, or nil.
func (m *Mover) work(mv *meta.Move) func(context.Context, *meta.Move) {
	switch leader, _ := m.o.Cluster.Leader(mv.Account, mv.Name); {
	case mv.In(meta.Preparing, meta.Leaving) && leader == m.self:
		return m.drive
	case mv.In(meta.Ending, meta.Left) && m.o.Cluster.MetaLeader() == m.self:
		return m.finish
	case mv.In(meta.Arriving) && mv.Stream.On(m.self) != nil:
		return m.expect
	}
	return nil
}

// supervise runs each task for as long as the meta state and the leaderships call for it.
func (m *Mover) supervise() {
	changed := lifecycle.NewSignal()
	defer m.o.Cluster.Watch(changed.Wake)()
	running, before := map[task]context.CancelFunc{}, m.o.Cluster.State()
	for {
		state, next := m.o.Cluster.State(), map[task]context.CancelFunc{}
		for mv := range state.Moves() {
			m.reportFailure(before.Move(mv.StreamID), mv)
			t, work := task{mv.MoveID, mv.Phase}, m.work(mv)
			if work == nil {
				continue
			}
			next[t] = running[t]
			if next[t] == nil {
				ctx, cancel := context.WithCancel(m.life.Context())
				next[t] = cancel
				m.life.Go(func() { work(ctx, mv) })
			}
			delete(running, t)
		}
		for _, cancel := range running {
			cancel()
		}
		running, before = next, state
		select {
		case <-changed:
		case <-m.life.Done():
			return
		}
	}
}

// reportFailure fails this node's check when it sees an accepted move fail. The edit reports an earlier refusal.
func (m *Mover) reportFailure(before, now *meta.Move) {
	if m.o.RecordEvent != nil && now.Failure != nil && len(now.Targets) > 0 && before.Is(now.MoveID, meta.Preparing, meta.Leaving) {
		c := health.MoveFailed.New("stream %s has not moved to cluster %s: %s", now.StreamID, now.Cluster, now.Failure.Description)
		m.o.RecordEvent(c.Of(Object(now.StreamID)).Occurred(1, time.Now()))
	}
}

// Object names a stream in a condition.
func Object(k accounts.StreamID) health.Object {
	o := health.Object{Type: "stream", Name: k.Name}
	if k.Account != accounts.Global {
		o.Account = k.Account
	}
	return o
}

func (m *Mover) progress() (list []cluster.MoveProgress) {
	m.mu.Lock()
	drivers, arrivals := slices.Collect(maps.Keys(m.drivers)), slices.Collect(maps.Values(m.arrivals))
	m.mu.Unlock()
	for _, d := range drivers {
		list = append(list, *d.progress.Load())
	}
	for _, a := range arrivals {
		list = append(list, a.progress())
	}
	return list
}

// record commits a step in the meta state. A stale step is no error, because the next one follows from the state.
func (m *Mover) record(ctx context.Context, c meta.MoveStep) error {
	stale, err := m.o.Cluster.StepMove(context.WithoutCancel(ctx), c) // the step itself ends the task that takes it
	if err == nil && !stale {
		m.logStep(c.MoveID, string(c.Op))
	}
	return err
}

func (m *Mover) logStep(id meta.MoveID, step string) {
	m.o.Log.Info("a stream's move between clusters has taken a step", "stream", id.String(), "move", id.Number, "step", step)
}
