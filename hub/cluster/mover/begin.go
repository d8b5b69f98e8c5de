package mover

import (
	"context"
	"fmt"
	"slices"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/requests"
	"petiole/internal/nats/access/accounts"
)

// tidyWait is how long a move waits for the clean-up of the one before.
const tidyWait = 2 * time.Second

// Begin starts to move a stream to the cluster that its new configuration asks for. It returns once that has accepted.
func (m *Mover) Begin(ctx context.Context, s *meta.Stream, cfg *api.StreamConfig, to string) error {
	if err := m.check(ctx, s, cfg, to); err != nil {
		return err
	}
	id := meta.MoveID{StreamID: s.Key(), UID: s.UID}
	last, err := m.consult(ctx, id, to)
	if err != nil {
		return err
	}
	if old := m.o.Cluster.State().Move(id.StreamID); old.In(meta.Ending) && m.connected(old.Cluster) {
		if err := m.announce(ctx, old); err != nil { // the new move replaces its record
			return api.ErrClusterNotAvail
		}
	}
	id.Number = max(last, m.lastMove(id.StreamID)) + 1
	step := meta.MoveStep{Op: meta.MoveDepart, MoveID: id, Cluster: to, Placement: cfg.Placement, Time: time.Now().UTC()}
	if err := m.record(ctx, step); err != nil {
		return err
	}
	var mv *meta.Move
	err = m.o.Cluster.Await(ctx, func() bool {
		mv = m.o.Cluster.State().Move(id.StreamID)
		return !mv.Is(id, meta.Preparing)
	})
	switch {
	case err != nil:
		return err
	case mv == nil || mv.MoveID != id || mv.Cluster != to:
		return refuse("another request has changed stream %s meanwhile; see `hub status`", id.StreamID)
	case mv.Failure != nil:
		return mv.Failure
	case len(mv.Targets) == 0:
		return refuse("the move of stream %s was cancelled", id.StreamID)
	}
	return nil
}

// lastMove returns the highest number of a stream's moves that this node knows of.
func (m *Mover) lastMove(k accounts.StreamID) uint64 {
	home, _ := m.o.Gateway.Find(k.Account, k.Name)
	last := max(m.o.Cluster.State().LastMove(k), home.Moves)
	if own := m.o.Cluster.CopyOf(k); own != nil {
		last = max(last, own.Move.Number)
	}
	return last
}

func (m *Mover) connected(name string) bool { return slices.Contains(m.o.Gateway.Clusters(), name) }

// check makes the refusals that need no other cluster.
func (m *Mover) check(ctx context.Context, s *meta.Stream, cfg *api.StreamConfig, to string) error {
	state, k, rest := m.o.Cluster.State(), s.Key(), *cfg
	rest.Placement = s.Config.Placement
	rest.FirstSeq, rest.MirrorDirect = s.Config.FirstSeq, s.Config.MirrorDirect // the server chooses these
	switch {
	case state.Move(k).Running():
		return state.Move(k).Refusal()
	case s.Config.IsMQTT() || s.Config.IsFleetBucket():
		return refuse("stream %s cannot move, because each cluster keeps its own; connect its clients or edges to the other cluster", k)
	case s.Config.IsOrders() || s.Config.IsReceipts():
		return refuse("stream %s cannot move, because only this cluster's fleet file has its orders; give the other cluster's orders their own `from`", k)
	case s.Group == 0 && s.Config.Storage == api.MemoryStorage:
		return refuse("stream %s cannot move, because it is in the memory of one node; first raise its replicas, or use a backup", k)
	case !requests.SameConfig(&s.Config, &rest):
		return refuse("an edit that moves stream %s to another cluster must change only its placement; make the other changes before or afterwards", k)
	case !m.connected(to):
		return meta.NoPeers(fmt.Sprintf("cluster %q is not connected", to))
	}
	if missing := m.o.Gateway.Status().Missing; len(missing) > 0 {
		return meta.NoPeers(fmt.Sprintf("cluster %q is not connected, and must learn of the move; connect it, or remove it from `gateways`", missing[0].Cluster))
	}
	if err := m.o.CheckEdges(ctx, k.Account, k.Name); err != nil {
		return refuse("stream %s cannot move: %v", k, err)
	}
	return nil
}

// consult asks all other clusters whether a stream may move to one of them. It returns the last move that any knows of.
func (m *Mover) consult(ctx context.Context, id meta.MoveID, to string) (last uint64, _ error) {
	names := m.o.Gateway.Clusters()
	list, err := askAll(ctx, m.askOffer, names, request{Op: opOffer, MoveID: id})
	for i, res := range list {
		if o := res.Offer; o.Obstacle != "" && (o.Listed || to == names[i]) {
			return 0, refuse("stream %s cannot move: cluster %s %s", id.StreamID, names[i], o.Obstacle)
		}
		last = max(last, res.Offer.Last)
	}
	return last, err
}

func (m *Mover) askOffer(ctx context.Context, name string, req request) (response, error) {
	switch res, err := m.askCluster(ctx, name, req); {
	case err != nil:
		return response{}, meta.NoPeers(fmt.Sprintf("cluster %q is not ready for a move: %v; see `hub status` there", name, err))
	default:
		return res, nil
	}
}

// Cancel ends a stream's move, unless the stream is given. It needs no other cluster. The meta state must be current.
func (m *Mover) Cancel(ctx context.Context, k accounts.StreamID) error {
	mv := m.o.Cluster.State().Move(k)
	if !mv.In(meta.Preparing, meta.Leaving) {
		return api.ErrStreamMoveNotInProgress
	}
	for id := mv.MoveID; mv.Is(id, meta.Preparing, meta.Leaving); mv = m.o.Cluster.State().Move(k) {
		if err := m.cancel(ctx, mv); refusalIn(err) != nil {
			return err
		} else if err != nil && !retry.Sleep(ctx, retryPause) {
			return api.ErrClusterNotAvail
		}
	}
	if m.o.Cluster.State().Elsewhere(k, mv.UID) {
		return errGiven(k)
	}
	return nil
}

func (m *Mover) cancel(ctx context.Context, mv *meta.Move) error {
	if mv.In(meta.Preparing) {
		return m.record(ctx, meta.MoveStep{Op: meta.MoveWithdraw, MoveID: mv.MoveID})
	}
	leader, _ := m.o.Cluster.Leader(mv.Account, mv.Name)
	if _, err := m.askNode(ctx, leader, request{Op: opCancel, MoveID: mv.MoveID}); err != nil {
		return err
	}
	return m.o.Cluster.Sync(ctx)
}

func (m *Mover) cancelAtLeader(ctx context.Context, id meta.MoveID) error {
	s, err := m.commit(id, command.Move{Op: command.MoveEnd, Number: id.Number})
	switch {
	case err != nil:
		return err
	case s.Last != command.MoveEnd:
		return errGiven(id.StreamID)
	}
	return m.stay(ctx, id, s)
}

func errGiven(k accounts.StreamID) error {
	return refuse("it is too late to cancel, because the other cluster may serve stream %s already; move it back afterwards", k)
}
