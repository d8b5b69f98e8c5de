package cluster

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/requests"
	"petiole/internal/nats/access/accounts"
	"petiole/storage/replication"
)

const (
	workers    = 32          // the number of streams reconciled concurrently; concurrent workers share disk syncs and entries of the meta log
	maxSteps   = 16          // the most steps that a worker takes for one stream in a row
	auditEvery = time.Minute // interval of the periodic pass over all streams
)

// reconciler makes the local store match the meta state. For each stream that may have changed, it
// loops: observe the facts, ask [plan] for a step, take the step.
type reconciler struct {
	*inventory
	n      *Node
	engine *jetstream.Engine
	queue  *queue
	audit  lifecycle.Signal

	files, memory *budget

	adoption struct {
		sync.Mutex
		pending map[accounts.StreamID]bool // unreplicated streams of this node that the saved meta state did not list
	}
}

func newReconciler(n *Node) *reconciler {
	r := &reconciler{inventory: newInventory(n.dir), n: n, engine: n.o.Engine, queue: newQueue(), audit: lifecycle.NewSignal()}
	limits := r.engine.Tenants().Quota
	r.files, r.memory = &budget{quota: limits}, &budget{quota: limits, memory: true}
	for _, k := range n.host.Replicas() {
		r.addLog(k.Group)
	}
	for _, m := range r.engine.AllReplicated() {
		r.hold(m)
	}
	r.adoption.pending = map[accounts.StreamID]bool{}
	for _, k := range r.engineKeys() {
		if r.get(k).machine == nil && n.State().Stream(k.Account, k.Name) == nil {
			r.adoption.pending[k] = true
		}
	}
	n.dir.edit(func(c *nodeInfo) { c.Adopting = len(r.adoption.pending) > 0 })
	return r
}

func (r *reconciler) hold(m *jetstream.Replicated) {
	spec := meta.Spec(m.Spec())
	r.edit(spec.Key(), func(h *localCopy) { *h = localCopy{family: meta.FamilyOf(spec.UID), machine: m} })
}

// start starts every state machine whose Raft log belongs to this node's identity. The replicas
// vote without waiting for the meta state, but serve clients only once the method fence has found
// them valid.
func (r *reconciler) start() {
	n, own := r.n, r.dir.own()
	for k, h := range r.all() {
		id, _ := r.logsAt(h.family)
		if g := n.host.Group(id); g != nil && h.machine != nil && own.Cluster != "" && g.Self().Node() == own.Number {
			r.attach(k, h.machine, id, true)
		}
	}
	for _, k := range r.engineKeys() {
		_ = r.fence(r.observe(k)) // suspend outdated copies of streams before clients connect; the error is ignored, because suspending cannot fail, only resuming can
	}
	for range workers {
		n.wg.Go(func() { r.queue.work(n.ctx, r.reconcile) })
	}
	n.every(minRetry, r.queue.addDue)
	n.wg.Go(func() {
		for {
			select {
			case <-r.audit:
			case <-time.After(auditEvery):
			case <-n.ctx.Done():
				return
			}
			r.queue.add(r.allKeys()...)
		}
	})
}

func (r *reconciler) attach(k accounts.StreamID, m *jetstream.Replicated, id multiraft.ID, standby bool) {
	g := r.n.host.Group(id)
	m.Attach(&versionGate{g, r.n})
	g.Limit(r.quotaOf(k, m))
	g.Standby(standby)
	r.edit(k, func(h *localCopy) {
		h.group, h.id, h.former, h.confirmed, h.fenced, h.standby = g, id, 0, 0, false, standby
	})
	g.Start(m)
}

// markAll schedules all streams to be reconciled again. It does not block.
func (r *reconciler) markAll() { r.audit.Wake() }

func (r *reconciler) allKeys() (keys []accounts.StreamID) {
	state, name := r.n.State(), r.n.o.Name
	for t := range state.Tombstones(name) {
		keys = append(keys, t.StreamID)
	}
	for s := range state.All() {
		if s.On(name) != nil {
			keys = append(keys, s.Key())
		}
	}
	for m := range state.Moves() {
		keys = append(keys, m.StreamID)
	}
	for k := range r.all() {
		keys = append(keys, k)
	}
	return append(keys, r.engineKeys()...)
}

func (r *reconciler) engineKeys() (keys []accounts.StreamID) {
	for _, s := range r.engine.Streams() {
		keys = append(keys, accounts.StreamID{Account: s.Account(), Name: s.Name()})
	}
	for _, s := range r.engine.OfflineStreams() {
		keys = append(keys, accounts.StreamID{Account: s.Account, Name: s.Name})
	}
	return keys
}

func (r *reconciler) groupChanged(id multiraft.ID) {
	if k, ok := r.keyOf(id); ok {
		r.edit(k, func(*localCopy) {})
		r.queue.add(k)
	}
}

// logsAt returns the IDs of the newest Raft log and of an older one for the stream that family
// identifies. Either may be 0.
func (r *reconciler) logsAt(family multiraft.ID) (newest, older multiraft.ID) {
	for _, id := range r.logsOf(family) {
		if r.n.host.Group(id) != nil {
			newest, older = id, newest
		}
	}
	return newest, older
}

// observation holds the facts about one stream name, and the objects that they were read from.
type observation struct {
	facts
	key   accounts.StreamID
	state *meta.State
	copy  localCopy
	// The values of the [membership] fields with the same names. They are read before the meta
	// state is.
	stateUsable, restored bool

	spec   meta.Spec         // the description of the stream as this node's copy has it
	served *jetstream.Stream // nil unless the engine has the stream open
}

// observe collects the facts about a stream name. While this node's meta state may be outdated, it
// leaves the result's field me nil, and the caller must then not change the store.
func (r *reconciler) observe(k accounts.StreamID) *observation {
	stateUsable, restored := r.n.member.stateUsable.Load(), r.n.member.restored.Load()
	state, me := r.n.member.entry()
	s := &observation{key: k, state: state, copy: r.get(k), me: me, stream: state.Stream(k.Account, k.Name)}
	s.stateUsable, s.restored, s.tombstone = stateUsable, restored, s.copy.removalOrder
	for s.tombstone = range state.TombstonesOf(r.n.o.Name, k) {
		break
	}
	r.observeEngine(s)
	s.uid, s.deleted, s.spec.Config = s.spec.UID, state.Deleted(s.spec.UID), listed(s.spec.Config)
	r.observeMove(s)
	if s.stream == nil {
		return s
	}
	family := meta.FamilyOf(s.stream.UID)
	s.log, s.older = r.logsAt(family)
	if g := r.n.host.Group(s.log); g != nil {
		s.status, s.started = g.Status(), s.copy.group == g
		s.confirmed = s.copy.confirmed == s.status.Term
	}
	_, claim := r.dir.leader(family)
	s.led = claim.Group == s.stream.Group
	s.onlyCopy = len(s.stream.Replicas) == 1 && s.stream.MembersRev > state.Recovered && s.hasState()
	if s.served != nil && (s.kind == local || s.status.Serving) {
		s.drifted = !requests.SameConfig(&s.stream.Config, new(listed(s.served.Config())))
	}
	return s
}

// hasState reports whether the node has any data of the stream, as opposed to nothing or an empty
// state machine.
func (s *observation) hasState() bool {
	if s.kind != replicated {
		return s.kind == local
	}
	index, damage := s.copy.machine.Applied()
	return index > 0 || damage != nil || s.status.Last > 0
}

func (r *reconciler) observeEngine(s *observation) {
	if m := s.copy.machine; m != nil {
		s.kind, s.spec, s.served = replicated, meta.Spec(m.Spec()), m.Stream()
		return
	}
	for range 2 { // look twice, because a concurrent repair may move the stream between the engine's open and offline streams
		if served, ok := r.engine.StreamOf(s.key.Account, s.key.Name); ok {
			s.kind, s.spec, s.served = local, meta.Spec(served.Spec()), served
			return
		}
		if spec, ok := r.engine.OfflineSpec(s.key.Account, s.key.Name); ok {
			s.kind, s.spec = offline, meta.Spec(spec)
			return
		}
	}
}

// listed returns a stream's configuration in the form that the meta state stores.
func listed(cfg api.StreamConfig) api.StreamConfig {
	cfg.Metadata, cfg.Replicas = api.WithoutVersions(cfg.Metadata), max(cfg.Replicas, 1)
	return cfg
}

// errLater means that a step is still in progress, or has to wait.
var errLater = errors.New("not yet")

// reconcile takes the due steps for one stream name, and reports whether to retry later.
func (r *reconciler) reconcile(k accounts.StreamID) (again bool) {
	for range maxSteps {
		s := r.observe(k)
		if s.copy.inbound != nil && !s.arriving {
			r.replaceInbound(k, nil)
			continue
		}
		err := errors.Join(r.fenceMove(s), r.fence(s))
		if s.me == nil { // the meta state may be outdated, so take no step; but retry later if the copy is suspended, because a repair may let it serve before the node has caught up
			return err != nil || r.get(k).fenced
		}
		a := plan(&s.facts)
		if err == nil {
			err = r.take(a, s)
		}
		switch {
		case r.n.ctx.Err() != nil:
			return false
		case errors.Is(err, api.ErrClusterNotAvail), errors.Is(err, replication.ErrNotLeader):
			return true
		case errors.Is(err, errLater):
			r.recordResult(k, "")
			return true
		case err != nil:
			r.recordResult(k, fmt.Sprintf("stream %s on node %s: %v", k, r.n.o.Name, err))
			return true
		case a == nothingToDo:
			r.recordResult(k, "")
			return false
		}
		r.n.log.Debug("the reconciler has taken a step", "stream", k.String(), "step", string(a))
	}
	return true
}

// recordResult records the result of reconcile for a stream name. trouble is "" if there is no problem.
func (r *reconciler) recordResult(k accounts.StreamID, trouble string) {
	if r.get(k).trouble != trouble {
		r.edit(k, func(h *localCopy) { h.trouble = trouble })
		if trouble != "" {
			r.n.log.Warn("a stream needs attention", "reason", trouble)
		}
	}
	r.adoption.Lock()
	defer r.adoption.Unlock()
	if pending := r.adoption.pending; pending[k] {
		delete(pending, k)
		r.dir.edit(func(c *nodeInfo) { c.Adopting = len(pending) > 0 })
	}
}
