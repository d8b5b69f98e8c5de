package site

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/requests"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/export"
	"petiole/sync/imports"
)

// editor changes the cluster's streams for the edge's code, which decides what exports and imports need.
type editor struct {
	term    *term
	placing lifecycle.Lock
	failed  atomic.Bool // a stream has missed an edit since [captures.settle] began
}

var _ interface {
	export.Editor
	export.Placer
	imports.Mirrors
} = (*editor)(nil)

func (e *editor) Configs(account string) (list []api.StreamConfig) {
	for s := range e.term.node.Cluster.State().All() {
		if s.Key().Account == account {
			list = append(list, s.Config)
		}
	}
	return list
}

func (e *editor) Place(fn func(export.Placer)) {
	e.placing.Lock()
	defer e.placing.Unlock()
	fn(e)
}

// Rearrange takes the steps one by one, so a subject has no stream for a moment.
func (e *editor) Rearrange(fn func(export.Placer)) error {
	fn(e)
	return nil
}

// Discard leaves the stream. The next ledger could not tell that it was empty, and would count an unknown loss.
func (*editor) Discard(*jetstream.Stream) (bool, error) { return false, nil }

func (e *editor) Hold(st *jetstream.Stream, h *export.Hold) error {
	k := keyOf(st.Account(), st.Name())
	return e.noteFailure(e.edit(k, func(context.Context) error { return e.term.hold(holdRequest{k, st.UID(), *h}) }))
}

func (e *editor) Update(st *jetstream.Stream, change func(*api.StreamConfig)) error {
	return e.noteFailure(e.update(keyOf(st.Account(), st.Name()), change))
}

func (e *editor) noteFailure(err error) error {
	if err != nil {
		e.failed.Store(true)
	}
	return err
}

func (e *editor) Reconfigure(st *jetstream.Stream, change func(*api.StreamConfig), plan jetstream.Plan) error {
	cfg := st.Config()
	change(&cfg)
	if err := e.release(plan.Donors, &cfg); err != nil {
		return err
	}
	return e.update(keyOf(st.Account(), st.Name()), change)
}

// Create gives the stream a replica on each node. It has no limits, so it loses nothing before it has its holds.
func (e *editor) Create(account string, cfg *api.StreamConfig, plan jetstream.Plan) error {
	nodes, err := e.countNodes()
	if err != nil {
		return err
	}
	k := keyOf(account, cfg.Name)
	everywhere := *cfg
	everywhere.Replicas = min(nodes, requests.MaxReplicas)
	normal, refused := requests.NormalizeClustered(&everywhere)
	if refused != nil {
		return refused
	}
	if err := e.release(plan.Donors, normal); err != nil {
		return err
	}
	err = e.edit(k, func(ctx context.Context) error {
		_, err := e.term.node.Cluster.CreateStream(ctx, k.Account, normal)
		return err
	})
	for i := 0; err == nil && i < len(plan.Holds); i++ {
		if st := e.term.replicas.local(k); st != nil { // otherwise the export sets its hold when it finds the stream
			err = e.Hold(st, &plan.Holds[i])
		}
	}
	return err
}

// countNodes first waits for the nodes that are joining a new cluster. Its founder holds the link before they are members.
func (e *editor) countNodes() (int, error) {
	select {
	case <-e.term.node.Cluster.Ready():
		return len(e.term.node.Cluster.State().Nodes), nil
	case <-e.term.ctx.Done():
		return 0, errDeposed
	case <-time.After(callTimeout):
		return 0, errors.New("the cluster's nodes are still joining")
	}
}

func (e *editor) Delete(st *jetstream.Stream) error {
	k := keyOf(st.Account(), st.Name())
	if s := e.term.replicas.listed(k); s == nil || s.UID != st.UID() {
		return nil
	}
	return e.edit(k, func(ctx context.Context) error { return e.term.node.Cluster.DeleteStream(ctx, k.Account, k.Name) })
}

// release makes the donors give up the subjects that heir takes.
func (e *editor) release(donors []*jetstream.Stream, heir *api.StreamConfig) error {
	for _, st := range donors {
		err := e.Update(st, func(cfg *api.StreamConfig) {
			had := cfg.Intake()
			taken := func(subj string) bool { return had.Part(subj).Overlaps(heir.Intake()) }
			cfg.Subjects = slices.DeleteFunc(slices.Clone(had.Subjects), taken)
			if len(cfg.Subjects) == 0 {
				cfg.Subjects = jetstream.NoSubjects(cfg.Name)
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (e *editor) update(k accounts.StreamID, change func(*api.StreamConfig)) error {
	s := e.term.replicas.listed(k)
	if s == nil {
		return api.ErrStreamNotFound
	}
	cfg := s.Config
	change(&cfg)
	normal, refused := requests.NormalizeClustered(&cfg)
	if refused != nil {
		return refused
	}
	return e.edit(k, func(ctx context.Context) error { return e.term.node.Cluster.UpdateStream(ctx, k.Account, normal) })
}

// edit runs a change of a stream, and waits until this node's replica has it.
func (e *editor) edit(k accounts.StreamID, change func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(e.term.ctx, 3*callTimeout) // it outlasts an election
	defer cancel()
	err := e.term.claim.confirm(ctx) // a successor may have a later plan
	if err == nil {
		err = change(ctx)
	}
	if err != nil {
		return err
	}
	r := e.term.replicas
	for s := r.listed(k); s != nil && s.On(e.term.node.Mesh.Name()) != nil && !r.admit(k); s = r.listed(k) {
		if !retry.Sleep(ctx, tick/50) {
			return fmt.Errorf("this node has not caught up with the leader of %s", k.Name)
		}
	}
	return nil
}
