package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/internal/base/subject"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/storage/msgstore"
)

// salvageEvery limits how often a stream's only replica is automatically rebuilt from its damaged
// store.
const salvageEvery = time.Minute

// take executes one action that [plan] has chosen.
func (r *reconciler) take(a action, s *observation) error {
	switch a {
	case nothingToDo:
		return nil
	case unlistedReplica:
		return fmt.Errorf("the cluster does not list this replica, as after a loss of its metadata; "+
			"to keep using it run `%s` there, otherwise give the node an empty store", meta.RecoverCommand(s.key))
	case copyMissing:
		return errors.New("its only copy is missing; restore the node's store from a backup, or delete the stream and create it again")
	case diverged:
		return errors.New("the replica " + divergenceAdvice)
	case keptCopy:
		return errKept(s)
	case strayHalt:
		return fmt.Errorf("it is halted for a move that the cluster has forgotten; if no other cluster serves it, run `%s` there", meta.RecoverCommand(s.key, "--take"))
	case createCopy:
		return r.createCopy(s)
	case lift:
		return r.lift(s)
	case removeCopy:
		return r.removeCopy(s)
	case createLocal:
		_, err := r.engine.CreateLocal(jetstream.Spec(s.stream.Spec))
		return err
	case createMachine:
		spec := jetstream.Spec(s.stream.Spec)
		spec.Config = *cmp.Or(s.stream.Initial, &spec.Config)
		return r.keep(r.engine.CreateReplica(spec))
	case replicate:
		return r.replicate(s)
	case createLog, recoverLog, joinLog:
		return r.makeLog(a, s)
	case dropOlder:
		return r.n.host.Remove(s.older)
	case start:
		return r.startMachine(s)
	case adopt:
		return r.adopt(s)
	case requestRemoval:
		return r.report(meta.Command{OrderRemoval: &meta.Tombstone{Node: s.me.Name, StreamID: s.key, UID: s.uid}})
	case reportUnassigned, replace:
		return r.replace(s)
	case salvage:
		return r.salvage(s)
	case recoverSurvivor:
		return r.recoverSurvivor(s)
	case recoverRestored:
		return r.recoverRestored(s)
	case reportCreated:
		return r.report(meta.Command{Settle: &meta.Settle{StreamID: s.key, Rev: s.stream.MembersRev}})
	case catchUpMeta:
		return r.catchUpMeta(s)
	case configure:
		return r.configure(s)
	case changeMembers:
		return r.changeMembers(s)
	case handOver:
		return r.handOver(s)
	}
	return errLater
}

func (r *reconciler) report(c meta.Command) error {
	_, err := r.n.propose(r.n.ctx, c)
	return err
}

func (r *reconciler) keep(m *jetstream.Replicated, err error) error {
	if err == nil {
		r.hold(m)
	}
	return err
}

// replicate turns an unreplicated stream into a replicated state machine. Meanwhile the node does
// not announce itself as the stream's leader, so requests wait.
func (r *reconciler) replicate(s *observation) error {
	r.edit(s.key, func(h *localCopy) { h.local = false })
	err := r.keep(r.engine.Replicate(s.served))
	if serves := s.served.Leading(); err != nil {
		r.edit(s.key, func(h *localCopy) { h.local = serves })
	}
	return err
}

// removeCopy removes this node's copy of a stream: first the Raft logs, then the state machine. Last it
// has the meta leader delete the order to do so (the tombstone).
func (r *reconciler) removeCopy(s *observation) error {
	t := s.tombstone
	family := meta.FamilyOf(t.UID)
	named := s.kind != absent && s.uid == t.UID
	led := named && s.served != nil && s.served.Leading()
	if named && t.Deleted {
		s.served.BeforeDelete()
	}
	if named && s.kind == replicated && t.Deleted {
		s.copy.machine.Dismiss()
	}
	for _, id := range r.logsOf(family) {
		if g := r.n.host.Group(id); g != nil && named && s.kind == replicated {
			s.copy.machine.PrepareRemoval(g.Unapplied())
		}
		if err := r.n.host.Remove(id); err != nil {
			return err
		}
	}
	r.forgetLogs(family)
	var err error
	if named && s.kind == replicated {
		r.edit(s.key, func(h *localCopy) { h.removalOrder = t })
		err = s.copy.machine.Remove()
	} else if named {
		if !t.Deleted && s.served != nil {
			s.served.Suspend() // the stream lives on at other nodes, so the removal must not delete its consumers on its origins
		}
		if t.Deleted && led && s.stream != nil {
			st := s.served.State()
			r.n.log.Warn("this node has served a stream that was deleted and created again meanwhile, and removes its copy; publish again what it has acknowledged since the deletion",
				"stream", s.key.String(), "last_seq", st.Last, "last_message", time.Unix(0, st.LastTime).UTC())
		}
		err = r.engine.RemoveLocal(t.Account, t.Name)
	}
	if err != nil {
		return err
	}
	if named || s.kind == absent {
		r.edit(s.key, func(h *localCopy) { *h = localCopy{} })
	}
	if led {
		r.n.flushInterest(r.n.ctx)
	}
	return r.report(meta.Command{CopyRemoved: t})
}

func (r *reconciler) makeLog(a action, s *observation) error {
	host, id, self := r.n.host, s.stream.Group, s.stream.On(s.me.Name).ID
	r.addLog(id)
	switch {
	case a == joinLog:
		return host.Join(id, self)
	case a == recoverLog:
		if sharesHistory(s.status) {
			r.edit(s.key, func(h *localCopy) { h.former = s.log })
		}
		return host.Recover(s.log, id, self)
	case len(s.stream.Founders) > 1 && s.stream.FoundedAt == 0:
		return host.Create(id, self, s.stream.Founders, 1)
	}
	index, err := s.stream.FoundedAt, error(nil)
	if index == 0 {
		index, err = salvaged(s.copy.machine)
	}
	if err == nil && s.move != nil { // no log has the entries of a copy
		err = s.copy.machine.Save()
	}
	if err != nil {
		return err
	}
	return host.Create(id, self, s.stream.Founders, index)
}

// salvaged returns the applied index of a state machine that has no other replica to fetch a
// snapshot from. If the state machine is damaged, salvaged first rebuilds it from what is still
// readable, here or at the donors.
func salvaged(m *jetstream.Replicated, donors ...msgstore.Donor) (uint64, error) {
	if _, damage := m.Applied(); damage != nil {
		if err := m.Salvage(donors...); err != nil {
			return 0, fmt.Errorf("salvage its only replica: %w", err)
		}
	}
	return m.Applied()
}

func (r *reconciler) startMachine(s *observation) error {
	if alone(s.status) {
		if _, err := salvaged(s.copy.machine, r.donors(s)...); err != nil {
			return err
		}
	}
	r.attach(s.key, s.copy.machine, s.log, false)
	return nil
}

// adopt adds this node's unreplicated stream to the meta state. If the stream conflicts with one
// that is already listed there, it keeps its messages but stays suspended.
func (r *reconciler) adopt(s *observation) error {
	var conflicting *meta.Stream
	if s.copy.conflict {
		conflicting = conflictingStream(s.state, &s.spec, s.me.Name)
	}
	if conflicting == nil {
		err := r.report(meta.Command{Adopt: &meta.Adopt{Spec: s.spec, Node: s.me.Name}})
		if errors.Is(err, api.ErrStreamNameExist) || errors.Is(err, api.ErrStreamSubjectOverlap) {
			r.edit(s.key, func(h *localCopy) { h.conflict = true })
			return nil
		}
		if err == nil && s.deleted {
			r.n.log.Warn("a backup has brought back a deleted stream; delete it again if it is not needed", "stream", s.key.String())
		}
		return err
	}
	return fmt.Errorf("it is kept but not served, because the cluster's stream %s has its name or subjects; "+
		"delete that one, or give this one up: run `hub drain %s`, start that node with an empty store, and undo the drain", conflicting.Key(), s.me.Name)
}

// conflictingStream returns a listed stream that prevents the adoption of a node's local stream, or
// nil.
func conflictingStream(state *meta.State, spec *meta.Spec, node string) *meta.Stream {
	for s := range state.Streams(spec.Account) {
		if s.Config.Name == spec.Config.Name {
			if s.Group != 0 || s.On(node) == nil {
				return s
			}
		} else if subject.AnyOverlap(s.Config.Subjects, spec.Config.Subjects) {
			return s
		}
	}
	return nil
}

// replace has the meta state list this node's replica. An intact replica is listed under the id
// that it has. Any other replica gets a new id.
func (r *reconciler) replace(s *observation) error {
	c := &meta.Replace{StreamID: s.key, New: s.status.Self}
	if s.log != s.stream.Group || s.status.Lost || c.New.Node() != s.me.Number() {
		c.New = multiraft.NewReplicaID(s.me.Number())
	}
	if mine := s.stream.On(s.me.Name); mine != nil {
		c.Old = mine.ID
		r.n.log.Info("a lost replica is copied again from its leader", "stream", s.key.String())
	}
	return r.report(meta.Command{Replace: c})
}

func (r *reconciler) salvage(s *observation) error {
	if time.Since(s.copy.salvaged) < salvageEvery {
		return fmt.Errorf("its only replica is damaged again (%s); check the disk", s.status.Cause)
	}
	if len(s.stream.Replicas) > 1 && !r.othersAreEmpty(s) {
		return errLater
	}
	err := r.report(meta.Command{Recover: &meta.Recover{Spec: s.stream.Spec, Node: s.me.Name, Group: s.log}})
	if err == nil {
		r.n.log.Warn("the only replica of a stream is damaged, and continues with the readable data", "stream", s.key.String(), "cause", s.status.Cause)
		r.edit(s.key, func(h *localCopy) { h.salvaged = time.Now() })
	}
	return err
}

func (r *reconciler) catchUpMeta(s *observation) error {
	err := r.n.catchUp(r.n.ctx)
	if err == nil {
		r.edit(s.key, func(h *localCopy) { h.confirmed = s.status.Term })
	}
	return err
}

// configure applies a pending configuration to the stream, and reports the resulting configuration
// to the meta leader. It first does a linearizable read of both the meta state and the stream,
// because applying an outdated configuration could remove messages.
func (r *reconciler) configure(s *observation) error {
	n := r.n
	if s.served == nil || n.catchUp(n.ctx) != nil || readLinearizably(n.ctx, s.served.Read) != nil {
		return errLater
	}
	if now := n.State().Stream(s.key.Account, s.key.Name); now == nil || now.ConfigRev != s.stream.ConfigRev || now.Pending != s.stream.Pending {
		return nil
	}
	c := &meta.Configured{StreamID: s.key, Rev: s.stream.ConfigRev}
	outdated := s.hasOutdatedConfig()
	if cfg := s.stream.Config; s.stream.Pending || outdated {
		err := s.served.CheckConfig(&cfg)
		if err == nil {
			err = s.served.Configure(&cfg)
		}
		c.Refusal = permanentError(err)
		if err != nil && (c.Refusal == nil || !s.served.Leading()) {
			return errLater
		}
		n.flushInterest(n.ctx)
	}
	c.Config = listed(s.served.Config())
	if outdated && c.Refusal == nil {
		n.log.Info("a restored stream has taken the configuration that the cluster lists", "stream", s.key.String())
	}
	if other := newOverlap(n.State(), s.stream, &c.Config); other != nil && !s.stream.Pending {
		return fmt.Errorf("its copy has subjects of stream %s, as after a restore, so both store those messages; edit the subjects of one of them", other.Key())
	}
	return r.report(meta.Command{Configured: c})
}

// hasOutdatedConfig reports whether the listed configuration is newer than that of this node's
// unreplicated stream. That holds if the node has rejoined since, as it does after a restore, unless
// the meta state may be outdated too. MQTT's streams follow the node's own settings.
func (s *observation) hasOutdatedConfig() bool {
	rev := s.stream.ConfigRev
	return s.kind == local && s.drifted && s.state.Recovered < rev && rev < s.me.Since && !s.stream.Config.IsMQTT()
}

// newOverlap returns another stream whose subjects overlap those of cfg, and not those that the meta
// state lists for the stream. It returns nil if there is none.
func newOverlap(state *meta.State, stream *meta.Stream, cfg *api.StreamConfig) *meta.Stream {
	if slices.Equal(cfg.Subjects, stream.Config.Subjects) {
		return nil
	}
	for other := range state.Streams(stream.Account) {
		if theirs := other.Config.Subjects; other.Config.Name != cfg.Name && subject.AnyOverlap(theirs, cfg.Subjects) && !subject.AnyOverlap(theirs, stream.Config.Subjects) {
			return other
		}
	}
	return nil
}

func (r *reconciler) changeMembers(s *observation) error {
	g, want := s.copy.group, s.stream.Voters()
	done := func() bool {
		st := g.Status()
		return st.Serving && st.Term == s.status.Term && hasVoters(st, want)
	}
	// The Settle command makes the former replicas delete their copies, so confirm the leadership
	// first: a deposed leader must not send it.
	g.SetMembers(want)
	if !done() || readLinearizably(r.n.ctx, g.Read) != nil || !done() {
		return errLater
	}
	return r.report(meta.Command{Settle: &meta.Settle{StreamID: s.key, Rev: s.stream.MembersRev}})
}

func (r *reconciler) handOver(s *observation) error {
	ctx, cancel := context.WithTimeout(r.n.ctx, gracePeriod)
	defer cancel()
	to := successors(s.state, s.status, s.stream.Voters(), nil)
	if len(to) == 0 || s.copy.group.Transfer(ctx, to[rand.N(len(to))]) != nil {
		return errLater
	}
	return nil
}

// EraseRemoved overwrites the log entries of the replicas that have been removed from this node.
func (n *Node) EraseRemoved(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute) // limit the time, so that a full disk does not hold up other erasures
	defer cancel()
	return n.host.Erase(ctx)
}
