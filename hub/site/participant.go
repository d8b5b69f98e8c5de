package site

import (
	"context"
	"errors"
	"reflect"
	"sync/atomic"
	"time"

	"petiole/hub/host/member"
	"petiole/internal/base/retry"
	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/lifecycle"
	"petiole/node"
	"petiole/node/uplink"
	"petiole/sync/auth"
)

const (
	// tick is the pause between the attempts of anything that has failed, and between heartbeats.
	tick = time.Second
	// callTimeout bounds a write to the meta state, and a call to another node.
	callTimeout = 3 * time.Second
)

// participant is one node's part in the link. It implements [uplink.Cluster].
type participant struct {
	server *node.Node
	node   func() *member.Node // nil until the cluster is open
	uplink *uplink.Uplink

	term     atomic.Pointer[term] // nil unless this node holds the link
	last     atomic.Pointer[term] // the latest, which may still be closing its link
	view     atomic.Pointer[view] // the link leader's latest answer to this node
	refusals refusals             // those that no ledger has yet
	applied  settings             // only run uses it
	vacancy  vacancy              // only run uses it
}

// settings is what the link's configuration depends on, beside the node's own file.
type settings struct {
	files  map[string]uint64 // their revisions
	limits *plan.Cluster
}

// clusterHooks is [uplink.Uplink.SiteHooks] for a node of a cluster.
func clusterHooks(n *node.Node, s uplink.Site, clusterNode func() *member.Node) node.Hooks {
	m := &participant{server: n, node: clusterNode}
	s.Cluster = m
	m.uplink = uplink.NewSite(n, s)
	up := m.uplink.SiteHooks()
	ctx, cancel := context.WithCancel(context.Background())
	h := up
	h.Prepare = func() {
		m.serve(up.Command)
		joined := *n.Config() // edges must find a site from their first connection on
		up.Complete(&joined)
		n.SetConfigLocked(&joined)
		up.Prepare()
		n.ApplyUsersLocked()
	}
	h.StartLink = func() (*node.Link, error) {
		l, err := up.StartLink()
		if t := m.term.Load(); t != nil && l != nil {
			t.extend(l)
		}
		return l, err
	}
	h.Started = func() { up.Started(); go m.run(ctx) }
	h.Stop = func() { cancel(); up.Stop() } // run may be waiting for the caller's lock
	for _, name := range []string{uplink.PlanCommand, uplink.AcceptPlanCommand, uplink.SiteWhyCommand} {
		h.Commands[name] = m.atLinkLeader(up.Command)
	}
	return h
}

// run makes the link follow the meta state, until ctx ends.
func (m *participant) run(ctx context.Context) {
	changed := lifecycle.NewSignal()
	defer m.node().Cluster.Watch(changed.Wake)()
	var failure string
	for ctx.Err() == nil {
		if _, err := m.ReadFile(auth.SiteFile); err != nil && m.applied.files == nil { // most clusters never join
			retry.SleepOrWake(ctx, time.Hour, changed)
			continue
		}
		switch err := m.step(ctx); {
		case errors.Is(err, node.ErrStopping):
			return
		case err != nil:
			if err.Error() != failure {
				m.server.Log.Warn("the link to head office cannot follow the cluster yet", "error", err)
			}
			failure = err.Error()
			retry.Sleep(ctx, tick)
		default:
			failure = ""
			retry.SleepOrWake(ctx, tick, changed)
		}
	}
}

// step gives the link up or takes it over, and applies changed settings.
func (m *participant) step(ctx context.Context) error {
	if t := m.term.Load(); t != nil && (!m.leads() || !t.claim.stands() || t.recovered.Load()) {
		if err := m.release(t); err != nil {
			return err
		}
	}
	if err := m.follow(); err != nil {
		return err
	}
	m.watchVacancy()
	if m.term.Load() == nil && m.leads() {
		return m.takeOver(ctx)
	}
	return nil
}

func (m *participant) leads() bool { return m.node().Cluster.MetaLeader() == m.node().Mesh.Name() }

// follow applies the files, and the limits that come from the exported streams.
func (m *participant) follow() error {
	c := m.server.Config()
	now := settings{files: map[string]uint64{}, limits: m.Limits(c, c.Exports)}
	for key, v := range m.node().Cluster.Values(filesPrefix) {
		now.files[key] = v.Rev
	}
	if reflect.DeepEqual(now, m.applied) {
		return nil
	}
	err := m.server.Reconfigure(func() error { return m.uplink.FollowLocked(false) })
	if err == nil {
		m.applied = now
	}
	return err
}

func (m *participant) takeOver(ctx context.Context) error {
	if former := linkLeaderOf(m.node().Cluster); former != "" && former != m.node().Mesh.Name() {
		_, _ = call[struct{}](ctx, m.node().Mesh, former, releaseService, nil) // a dead node saves nothing more
	}
	t, err := beginTerm(ctx, m.server, m.node(), &m.refusals)
	if err != nil {
		return err
	}
	m.last.Store(t)
	if err := m.setTerm(t); err != nil {
		return errors.Join(err, m.release(t))
	}
	m.server.Log.Info("this node holds the link to head office")
	m.reportVacancy(0) // the link counts from now on
	go t.run()
	return nil
}

// release closes the link, which gets a moment to save its state.
func (m *participant) release(t *term) error {
	defer t.end()
	defer time.AfterFunc(callTimeout, t.end).Stop()
	m.server.Log.Info("this node gives up the link to head office")
	m.vacancy.since = time.Now()
	return m.setTerm(nil)
}

func (m *participant) setTerm(t *term) error {
	return m.server.Reconfigure(func() error {
		m.term.Store(t)
		return m.uplink.FollowLocked(true)
	})
}

// Home implements [uplink.Cluster].
func (m *participant) Home() uplink.Home {
	if t := m.term.Load(); t != nil {
		return t
	}
	return nil
}

// AwaitTurn implements [uplink.Cluster].
func (m *participant) AwaitTurn(ctx context.Context) {
	for !m.server.Config().Joined() && retry.Sleep(ctx, tick) {
		if m.leads() && m.node().Cluster.Sync(ctx) == nil {
			if _, err := m.ReadFile(config.JoinedFile); err != nil {
				return
			}
		}
	}
}
