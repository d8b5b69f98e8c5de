package site

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"petiole/hub/host/member"
	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/config"
	"petiole/internal/fleet/logins"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/access/accounts"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/sync/export"
	"petiole/sync/imports"
)

// flushEvery is how often the link leader saves mere progress. A successor learns the rest from head office.
const flushEvery = time.Minute

// term is the time in which one node holds the link. It outlasts restarts of the link, and implements [uplink.Home].
type term struct {
	server *node.Node
	node   *member.Node
	ctx    context.Context
	end    context.CancelFunc

	claim     *claim
	states    *states
	replicas  *replicas
	editor    *editor
	captures  captures
	peers     peers
	recovered atomic.Bool // an exported stream was recovered, so a new term must begin
}

func beginTerm(ctx context.Context, a *node.Node, n *member.Node, r *refusals) (_ *term, err error) {
	t := &term{server: a, node: n}
	t.editor, t.captures.term = &editor{term: t}, t
	t.ctx, t.end = context.WithCancel(ctx)
	t.replicas = &replicas{term: t, refusals: r, open: map[accounts.StreamID]*exportedReplica{}, awaited: map[accounts.StreamID]bool{}}
	if t.claim, err = newClaim(t.ctx, n.Cluster, n.Mesh.Name()); err == nil {
		t.states = &states{claim: t.claim, lazy: map[string][]byte{}}
		err = t.countRecovery()
	}
	if err != nil {
		t.end()
		return nil, err
	}
	return t, nil
}

// Open implements [uplink.Home].
func (t *term) Open() (export.StateStore, export.Sources) { return t.states, t.replicas }

// Editor implements [uplink.Home].
func (t *term) Editor() export.Editor { return t.editor }

// Mirrors implements [uplink.Home].
func (t *term) Mirrors() imports.Mirrors { return t.editor }

// Confirm implements [uplink.Home].
func (t *term) Confirm(ctx context.Context) error { return t.claim.confirm(ctx) }

// WithOtherNodes implements [uplink.Home].
func (t *term) WithOtherNodes(own health.List) health.List { return t.peers.addConditions(own) }

// OtherLogins implements [uplink.Home].
func (t *term) OtherLogins() []logins.Login { return t.peers.logins() }

// ForgetLogins implements [uplink.Home].
func (t *term) ForgetLogins(addr string) { t.peers.forget(addr) }

// extend adds the cluster's part to the link leader's link.
func (t *term) extend(l *node.Link) {
	own := *l
	l.Describe = func(st *admin.Status) {
		own.Describe(st)
		st.LinkLeader = t.node.Mesh.Name()
	}
	l.Problems = func() health.List {
		if own.Problems == nil {
			return nil
		}
		return append(own.Problems(), t.replicas.problems()...)
	}
	l.Close = func(ctx context.Context) error {
		if err := errors.Join(own.Close(ctx), node.CloseWithin(ctx, "state of the link", t.states.flush)); err != nil {
			t.server.Log.Info("the link to head office has not saved its last progress; the next link leader asks head office for it", "error", err)
		}
		return ctx.Err()
	}
}

// run does the link leader's periodic work, until the term ends. It repeats what has failed.
func (t *term) run() {
	flushed, mirrors := time.Now(), mirrors{}
	for retry.Sleep(t.ctx, tick) {
		if time.Since(flushed) >= flushEvery && t.states.flush() == nil {
			flushed = time.Now()
		}
		t.noteGroups()
		t.captures.review()
		if len(t.staleHolds()) > 0 {
			_ = t.server.Reconfigure(t.endStaleHolds) // the lock lets a new export set its hold first
		}
		if t.server.Config().Joined() {
			mirrors.pull(t)
		}
	}
}

// staleHolds returns the records that end the holds of removed exports by name. A deposed link leader may have set them late.
func (t *term) staleHolds() (list []holdRequest) {
	c := t.server.Config()
	if c.PlanUnknown() || t.captures.current.Load() == nil {
		return nil
	}
	for _, st := range t.server.Engine.Streams() {
		k := keyOf(st.Account(), st.Name())
		for _, h := range st.Holds() {
			owns := func(x config.Export) bool { return x.To == h.To && (x.Stream == "" || keyOf(x.Account, x.Stream) == k) }
			if !st.SharedConfig().IsCapture() && !selects(h) && !slices.ContainsFunc(c.Exports, owns) {
				h.Rules = command.HoldEnds
				list = append(list, holdRequest{k, st.UID(), h})
			}
		}
	}
	return list
}

func (t *term) endStaleHolds() error {
	err := t.claim.confirm(t.ctx) // a successor may have a later plan
	for _, q := range t.staleHolds() {
		if err == nil {
			err = t.hold(q)
		}
	}
	return err
}

// hold passes a hold to the stream's leader. It carries only what head office has confirmed, so a late one is harmless.
func (t *term) hold(q holdRequest) error {
	ctx, cancel := context.WithTimeout(t.ctx, 2*callTimeout) // it outlasts an election
	defer cancel()
	for {
		leader, err := t.node.Cluster.AwaitLeader(ctx, q.Stream.Account, q.Stream.Name)
		if err != nil {
			return err
		}
		if _, err = call[struct{}](ctx, t.node.Mesh, leader, holdService, q); err == nil || !retry.Sleep(ctx, tick/10) {
			return err
		}
	}
}
