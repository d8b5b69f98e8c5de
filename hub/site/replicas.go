package site

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/export"
)

// replicas offers the link leader's replicas to the link. A replica is admitted once it has caught up within this term.
// Before that, the ledgers would take its lag for a loss.
type replicas struct {
	term     *term
	refusals *refusals

	mu      sync.Mutex
	open    map[accounts.StreamID]*exportedReplica
	awaited map[accounts.StreamID]bool // a goroutine tries to admit these
}

var _ interface {
	export.Sources
	export.Replicas
	export.Repairer
	export.Auditor
	export.Finder
} = (*replicas)(nil)

func (r *replicas) engine() *jetstream.Engine { return r.term.server.Engine }

func (r *replicas) listed(k accounts.StreamID) *meta.Stream {
	return r.term.node.Cluster.State().Stream(k.Account, k.Name)
}

// local returns this node's replica of a listed stream, or nil.
func (r *replicas) local(k accounts.StreamID) *jetstream.Stream {
	st, ok := r.engine().StreamOf(k.Account, k.Name)
	if s := r.listed(k); !ok || s == nil || s.UID != st.UID() || s.On(r.term.node.Mesh.Name()) == nil {
		return nil
	}
	return st
}

// Stream returns a new source for each epoch, which makes the export offer the stream again.
func (r *replicas) Stream(account, name string) (export.Source, bool) {
	k := keyOf(account, name)
	st := r.local(k)
	r.mu.Lock()
	defer r.mu.Unlock()
	src := r.open[k]
	if src == nil || src.Stream != st {
		delete(r.open, k)
		if r.listed(k) != nil && !r.awaited[k] {
			r.awaited[k] = true
			go r.await(k)
		}
		return nil, false
	}
	if _, ended := src.laterEpochs(); ended {
		r.open[k] = newSource(r.term, st)
	}
	return r.open[k], true
}

// await tells the link when a stream is admitted or deleted.
func (r *replicas) await(k accounts.StreamID) {
	var pause retry.Backoff
	for r.listed(k) != nil && !r.admit(k) {
		if !retry.Sleep(r.term.ctx, pause.Next(tick/50, tick)) {
			return
		}
	}
	r.mu.Lock()
	delete(r.awaited, k)
	r.mu.Unlock()
	r.engine().ReviewStreams()
}

func (r *replicas) admit(k accounts.StreamID) bool {
	st := r.local(k)
	if st == nil || r.CatchUp(k.Account, k.Name) != nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if src := r.open[k]; src == nil || src.Stream != st {
		r.open[k] = newSource(r.term, st)
	}
	return true
}

// Repairing keeps a stream that only this node lacks from counting as deleted.
func (r *replicas) Repairing(account, name string) bool { return r.listed(keyOf(account, name)) != nil }

func (r *replicas) WatchStreams(fn func()) (cancel func()) { return r.engine().WatchStreams(fn) }

func (r *replicas) CatchUp(account, name string) error {
	ctx, cancel := context.WithTimeout(r.term.ctx, callTimeout)
	defer cancel()
	if !r.term.node.Cluster.StreamBarrier(ctx, keyOf(account, name)) {
		return fmt.Errorf("this node has not caught up with the leader of %s", name)
	}
	if _, _, recovered := r.term.compareGroups(); recovered || !r.term.claim.stands() {
		return errDeposed
	}
	return nil
}

func (r *replicas) Check(account, name string) error {
	s, nodes := r.listed(keyOf(account, name)), len(r.term.node.Cluster.State().Nodes)
	switch {
	case s == nil:
	case s.Config.Retention == api.InterestPolicy: // it could drop messages before it has the hold
		return fmt.Errorf("a cluster exports no stream with interest retention: `nats stream edit %s --retention limits`", name)
	case s.Config.Storage == api.MemoryStorage:
		return fmt.Errorf("a cluster exports no stream in memory: create %s again with --storage file", name)
	case len(s.Config.Origins()) > 0: // only their leaders know what they lack
		return fmt.Errorf("a cluster exports no mirror and no stream with sources: export the streams that %s copies", name)
	case s.Config.Replicas < min(nodes, 3), s.Config.Replicas < nodes && s.On(r.term.node.Mesh.Name()) == nil:
		return lacksReplicas(name, nodes)
	}
	return nil
}

func lacksReplicas(stream string, nodes int) error {
	return fmt.Errorf("give %s a replica on each node: `nats stream edit %[1]s --replicas %d`; or remove the nodes that are gone", stream, nodes)
}

// problems names the exports that would stop if another node held the link.
func (r *replicas) problems() (list health.List) {
	nodes := len(r.term.node.Cluster.State().Nodes)
	for _, k := range r.term.exportedStreams() {
		if s := r.listed(k); s != nil && s.Config.Replicas < nodes && r.Check(k.Account, k.Name) == nil {
			list.Add(health.LinkSetup.New("%v", lacksReplicas(k.Name, nodes)))
		}
	}
	return list
}

// Now reads the slowest clock among the exported streams' leaders, because they date the messages.
func (r *replicas) Now() time.Time {
	var offsets []time.Duration
	for _, k := range r.term.exportedStreams() {
		leader, _ := r.term.node.Cluster.Leader(k.Account, k.Name)
		offsets = append(offsets, r.term.peers.clockOffset(leader))
	}
	if len(offsets) == 0 {
		return r.engine().Now()
	}
	return r.engine().Now().Add(slices.Min(offsets))
}

func (r *replicas) TakeRefusals() map[jetstream.Refusal]uint64 { return r.refusals.take(r.engine()) }

// AroundDelete never calls fn, because the meta state deletes a cluster's streams.
func (r *replicas) AroundDelete(func(uid [16]byte) func()) (cancel func()) { return func() {} }
