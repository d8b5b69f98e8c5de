package site

import (
	"context"
	"reflect"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/logins"
	"petiole/node"
	"petiole/node/ops/admin"
)

// staleAfter is how long a heartbeat and its answer hold. It outlasts a change of the link leader.
const staleAfter = 10 * time.Second

// heartbeat tells the link leader what only another node knows.
type heartbeat struct {
	Node       string
	Clock      time.Time
	Conditions health.List
	MQTTLoss   *fleet.MQTTLoss
	Logins     []logins.Login
}

// view is the link leader's answer: its link, as the other nodes show it.
type view struct {
	Status   admin.Status // has only the link's fields
	Report   fleet.Report
	Problems health.List
	Acks     health.Acks // those from head office
	Forget   []string    // the addresses of clients that are gone

	heard time.Time
}

func (m *participant) answerHeartbeat(_ context.Context, h heartbeat) (any, error) {
	t, l := m.term.Load(), m.server.Uplink()
	if t == nil || l == nil || h.Node == m.node().Mesh.Name() { // its own heartbeats end as it takes over
		return nil, errNoLinkLeader
	}
	ahead := h.Clock.Sub(m.server.Engine.Now())
	forget := t.peers.note(h.Node, peer{ahead: ahead, conditions: h.Conditions, mqttLoss: h.MQTTLoss, logins: h.Logins})
	v := view{Report: l.Fleet(), Problems: l.Problems(), Acks: m.server.AcceptedAcks(), Forget: forget}
	l.Describe(&v.Status)
	return v, nil
}

// Standby implements [uplink.Cluster].
func (m *participant) Standby() *node.Link {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { m.sendHeartbeats(ctx) })
	return &node.Link{
		Describe: func(st *admin.Status) {
			v := &m.currentView().Status
			st.Hub, st.LinkLeader, st.Live, st.Plan = v.Hub, v.LinkLeader, v.Live, v.Plan
		},
		Fleet: func() fleet.Report {
			r := m.currentView().Report
			r.Edges = slices.Clone(r.Edges) // the caller judges them
			return r
		},
		Problems: func() health.List { return m.currentView().Problems },
		Finish:   func(ctx context.Context) { m.sendHeartbeat(ctx, nil) },
		Close: func(ctx context.Context) error {
			cancel()
			return node.CloseWithin(ctx, "heartbeats", func() error { running.Wait(); return nil })
		},
	}
}

func (m *participant) currentView() *view {
	if v := m.view.Load(); v != nil && time.Since(v.heard) < staleAfter {
		return v
	}
	return &view{Problems: health.List{health.LinkRestarting.New("%v", errNoLinkLeader)}}
}

func (m *participant) sendHeartbeats(ctx context.Context) {
	conditions := m.server.WatchConditions()
	for {
		list, _ := conditions()
		m.sendHeartbeat(ctx, list.Filter(func(c health.Condition) bool { // the link leader knows its link better
			return c.Fails() && !c.OfLink() && c.Code != health.LinkRestarting
		}))
		if !retry.Sleep(ctx, tick) {
			return
		}
	}
}

func (m *participant) sendHeartbeat(ctx context.Context, conditions health.List) {
	if m.forwardRefusals(ctx, linkLeaderOf(m.node().Cluster)) != nil {
		return
	}
	h := heartbeat{Node: m.node().Mesh.Name(), Clock: m.server.Engine.Now(), Conditions: conditions, MQTTLoss: m.server.MQTTLoss()}
	h.Logins = m.server.Logins(time.Now())
	v, err := call[view](ctx, m.node().Mesh, linkLeaderOf(m.node().Cluster), heartbeatService, h)
	if err != nil {
		return
	}
	for _, addr := range v.Forget {
		m.server.ForgetLogins(addr)
	}
	v.heard = time.Now()
	if before := m.view.Swap(&v); len(v.Acks) > 0 && (before == nil || !reflect.DeepEqual(before.Acks, v.Acks)) {
		m.server.AcceptAcks(v.Acks)
	}
}
