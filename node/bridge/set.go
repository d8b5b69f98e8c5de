package bridge

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
)

const (
	// settleTimeout is how long a start or a reload waits for the sessions of the bridges.
	settleTimeout = 2 * time.Second
	// sweepEvery is how often a node looks for the sessions of removed bridges, if it may get some.
	sweepEvery = 30 * time.Second
)

// Host is the node that runs bridges.
type Host struct {
	Broker *broker.Server
	// Sessions describes the bridges' sessions in the queues that this node leads.
	Sessions func() []mqttsession.Bridge
	// Remove is [mqttsession.Service.Remove].
	Remove func(ctx context.Context, account, clientID string) error
	// ReadRetained returns one page of an account's retained messages.
	ReadRetained func(account string, q mqttsession.RetainedQuery) (mqttsession.RetainedPage, error)
	// Record counts an event. It must not block.
	Record func(health.Condition)
	// Acks returns the operator's acknowledgements. It must not block.
	Acks    func() health.Acks
	Cluster Cluster // nil for a single server
	Log     *slog.Logger
}

// Cluster lets one node dial for all.
type Cluster interface {
	// LeadsSessions reports whether this node leads the account's sessions. It waits for a leader.
	LeadsSessions(ctx context.Context, account string) (bool, error)
	// Nodes counts the nodes with JetStream, also those that are down.
	Nodes() int
	// PeerBridges has the bridges of each other node with JetStream that is up. complete is false if one has not answered.
	PeerBridges(ctx context.Context) (byNode map[string][]fleet.Bridge, complete bool)
}

// Set runs the bridges of a node. Calls of Apply and Stop must not overlap.
type Set struct {
	host    Host
	current atomic.Pointer[[]*bridge]
	known   map[string]*bridge // by name; also the removed ones, for their logins
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// NewSet returns a set without bridges.
func NewSet(host Host) *Set {
	s := &Set{host: host, known: map[string]*bridge{}, cancel: func() {}}
	s.current.Store(new([]*bridge))
	return s
}

// Apply replaces the bridges. All of them reconnect, because limits and permissions may have changed too.
func (s *Set) Apply(list []config.Bridge) {
	s.Stop()
	ctx, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	var bridges []*bridge
	var unsettled sync.WaitGroup
	for _, c := range list {
		b := s.newBridge(c)
		unsettled.Add(1)
		b.settle = sync.OnceFunc(unsettled.Done)
		s.known[c.Name] = b
		bridges = append(bridges, b)
		s.running.Go(func() {
			defer b.settle()
			b.run(ctx)
		})
	}
	s.current.Store(&bridges)
	settled := make(chan struct{})
	s.running.Go(func() {
		unsettled.Wait() // a renamed bridge takes its client ID from the former session
		close(settled)
		s.sweep(ctx, bridges)
	})
	if s.host.Cluster != nil { // it may have no leader yet
		s.running.Go(func() { s.compare(ctx, bridges) })
		return
	}
	retry.SleepOrWake(ctx, settleTimeout, settled)
}

// compare watches whether the other nodes have the same bridges. Any of them may have to dial next.
func (s *Set) compare(ctx context.Context, bridges []*bridge) {
	for len(bridges) > 0 && retry.Sleep(ctx, standbyEvery) {
		peers, _ := s.host.Cluster.PeerBridges(ctx)
		for _, b := range bridges {
			b.state.compare(b.unequalAt(peers))
		}
	}
}

func (s *Set) newBridge(c config.Bridge) *bridge {
	b := &bridge{Bridge: c, host: &s.host, refusals: newRefusals(), outlets: outletsOf(&c)}
	b.log = s.host.Log.With("bridge", c.Name, "url", c.URL.String())
	if former := s.known[c.Name]; former != nil && slices.Contains(*s.current.Load(), former) {
		b.state, b.audiences, b.commands = former.state, former.audiences, former.commands
	} else {
		b.state, b.audiences, b.commands = newState(time.Now(), s.host.Cluster != nil), map[string]*audience{}, &recent{}
	}
	return b
}

// Stop ends the connections. The sessions stay.
func (s *Set) Stop() {
	s.cancel()
	s.running.Wait()
}

// Describe returns the states of the bridges. It does not wait.
func (s *Set) Describe() (list []fleet.Bridge) {
	for _, b := range *s.current.Load() {
		list = append(list, b.describe())
	}
	return list
}

// Unreadable returns [fleet.Bridge.Unreadable] of the named bridge. Unlike Describe, it reads no sessions.
func (s *Set) Unreadable(name string) []string {
	var d fleet.Bridge
	for _, b := range *s.current.Load() {
		if b.Name == name {
			b.state.describe(time.Now(), &d)
		}
	}
	return d.Unreadable
}

// sweep ends the sessions that belong to no bridge, which would fill up. In a cluster it goes on, because the node may
// become their leader.
func (s *Set) sweep(ctx context.Context, bridges []*bridge) {
	for {
		remains := false
		for _, session := range s.host.Sessions() {
			owned := slices.ContainsFunc(bridges, func(b *bridge) bool { return b.owns(session) })
			if !owned && !s.remove(ctx, session, bridges) {
				remains = true
			}
		}
		finished := !remains && s.host.Cluster == nil
		if finished || !retry.Sleep(ctx, sweepEvery) {
			return
		}
	}
}

// remove reports whether it has ended a session. It keeps one whose bridge another node may still have.
func (s *Set) remove(ctx context.Context, session mqttsession.Bridge, bridges []*bridge) bool {
	name := strings.TrimPrefix(session.ClientID, mqttsession.BridgePrefix)
	moved := slices.ContainsFunc(bridges, func(b *bridge) bool { return b.Name == name }) // to another account
	if s.host.Cluster != nil && !moved {
		byNode, complete := s.host.Cluster.PeerBridges(ctx)
		peers := slices.Concat(slices.Collect(maps.Values(byNode))...)
		if !complete || slices.ContainsFunc(peers, func(p fleet.Bridge) bool { return p.Name == name }) {
			return false
		}
	}
	if err := s.host.Remove(ctx, session.Account, session.ClientID); err != nil {
		return false
	}
	waiting := uint64(session.Backlog())
	s.host.Log.Info("the session of a removed MQTT bridge has ended", "bridge", name, "discarded_messages", waiting)
	if waiting > 0 {
		c := health.BridgeDropped.New("bridge %s was removed, renamed or moved to another account, and has dropped its backlog of %s",
			name, fleet.Plural(waiting, "message", "messages"))
		s.host.Record(c.Of(fleet.BridgeObject(name)).Occurred(waiting, time.Now()))
	}
	former := s.known[name]
	if former == nil || slices.ContainsFunc(bridges, func(b *bridge) bool { return b.SharesSession(&former.Bridge) }) {
		return true
	}
	clientID := former.clientID(session)
	if err := former.endRemoteSession(ctx, clientID); err != nil {
		former.log.Warn("the other broker keeps the session of a removed MQTT bridge; remove it there", "client_id", clientID, "reason", err)
	}
	return true
}
