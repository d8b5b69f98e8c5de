package mover

import (
	"context"
	"fmt"

	"petiole/hub/cluster"
	"petiole/hub/cluster/meta"
	"petiole/internal/base/retry"
	"petiole/internal/nats/access/accounts"
)

// watchCatalogs fences each stream that another cluster has under a higher move number. This cluster was then
// restored from a backup, or an operator has taken the stream while it was off.
func (m *Mover) watchCatalogs() {
	for ctx := m.life.Context(); retry.Sleep(ctx, maxPause); {
		for _, other := range m.o.Gateway.Moved() {
			state := m.o.Cluster.State()
			s := state.Stream(other.Account, other.Name)
			if s == nil || !other.Is(s.UID) || other.Moves <= s.Moves {
				continue
			}
			if id := (meta.MoveID{StreamID: s.Key(), UID: s.UID, Number: other.Moves}); !state.Move(id.StreamID).Is(id, meta.Leaving) {
				_ = m.record(ctx, meta.MoveStep{Op: meta.MoveSupersede, MoveID: id, Cluster: other.Cluster}) // the next round tries again
			}
		}
	}
}

// Recovery is an operator's way out of a move that cannot go on.
type Recovery struct {
	Effect string // what Run does, and what it gives up
	Run    func(context.Context) error
}

// PlanTake plans to continue a stream in this cluster, without the other cluster of its move. The meta state must be current.
func (m *Mover) PlanTake(ctx context.Context, k accounts.StreamID) (*Recovery, error) {
	state, own := m.o.Cluster.State(), m.o.Cluster.CopyOf(k)
	s, mv := state.Stream(k.Account, k.Name), state.Move(k)
	seize := meta.MoveStep{Op: meta.MoveSeize, StreamID: k, Number: m.lastMove(k) + 1}
	home, located := m.o.Gateway.Find(k.Account, k.Name)
	switch {
	case s != nil && mv.Running() && m.connected(mv.Cluster):
		seize.UID = s.UID
		return m.planTakeBack(mv, seize), nil
	case s != nil && !mv.Running() && (own == nil || !own.Move.Halted()), s == nil && mv == nil:
		return nil, refuse("stream %s is in no move between clusters", k)
	case located && home.Connected:
		return nil, refuse("cluster %s is connected, and has stream %s; run `hub status` there, or turn all its nodes off", home.Cluster, k)
	case s != nil:
		seize.UID = s.UID
	case own == nil || own.Empty || !state.Elsewhere(k, own.Spec.UID):
		return nil, refuse("node %s has no copy of stream %s; run the command on a node that has one, or restore a backup", m.self, k)
	default:
		if err := m.checkNewest(ctx, k, own); err != nil {
			return nil, err
		}
		seize.UID, seize.Recover = own.Spec.UID, &meta.Recover{Spec: own.Spec, Node: m.self}
	}
	return &Recovery{
		Effect: fmt.Sprintf("continues in cluster %s, without the messages that only the other cluster has", m.o.Name),
		Run:    func(ctx context.Context) error { return m.force(ctx, seize) },
	}, nil
}

// planTakeBack ends a move without the stream's leader. That is safe once the target has dropped its copies.
func (m *Mover) planTakeBack(mv *meta.Move, seize meta.MoveStep) *Recovery {
	return &Recovery{
		Effect: fmt.Sprintf("stays in cluster %s, and cluster %s removes its copies", m.o.Name, mv.Cluster),
		Run: func(ctx context.Context) error {
			res, err := m.askCluster(ctx, mv.Cluster, request{Op: opDrop, MoveID: mv.MoveID, Cluster: m.o.Name})
			switch {
			case err != nil:
				return refuse("cluster %s is connected, but does not answer (%v); fix it, or turn all its nodes off", mv.Cluster, err)
			case res.Differs:
				return refuse("cluster %s is connected, and has taken stream %s; if it serves the stream, run `%s` here; otherwise turn all its nodes off, and repeat this command",
					mv.Cluster, mv.StreamID, meta.RecoverCommand(mv.StreamID, "--discard"))
			}
			return m.force(ctx, seize)
		},
	}
}

// checkNewest refuses if a connected node has a better copy than own.
func (m *Mover) checkNewest(ctx context.Context, k accounts.StreamID, own *cluster.Copy) error {
	nodes := m.o.Cluster.Members()
	list, err := askAll(ctx, m.askNode, nodes, request{Op: opCopy, StreamID: k})
	for i, res := range list {
		if c := res.Copy; c != nil && c.Spec.UID == own.Spec.UID && c.Index > own.Index {
			return refuse("node %s has a newer copy; run the command there", nodes[i])
		}
	}
	return err
}

// PlanDiscard plans to remove this cluster's copies of a stream that belongs to another. The meta state must be current.
func (m *Mover) PlanDiscard(_ context.Context, k accounts.StreamID) (*Recovery, error) {
	state, step := m.o.Cluster.State(), meta.MoveDiscard
	mv := state.Move(k)
	switch home, _ := m.o.Gateway.Find(k.Account, k.Name); {
	case mv.In(meta.Leaving) && home.Is(mv.UID) && home.Moves == mv.Number: // no leader is left to complete the move
		step = meta.MoveLeave
	case mv == nil || !state.Elsewhere(k, mv.UID):
		return nil, refuse("cluster %s keeps no copy of stream %s from a move", m.o.Name, k)
	}
	return &Recovery{
		Effect: fmt.Sprintf("its copies in cluster %s are removed, with any messages that cluster %s lacks", m.o.Name, mv.Cluster),
		Run:    func(ctx context.Context) error { return m.force(ctx, meta.MoveStep{Op: step, MoveID: mv.MoveID}) },
	}, nil
}

func (m *Mover) force(ctx context.Context, c meta.MoveStep) error {
	switch stale, err := m.o.Cluster.StepMove(ctx, c); {
	case err != nil:
		return err
	case stale:
		return refuse("the move of stream %s has gone on meanwhile; see `hub status`", c.StreamID)
	}
	m.o.Log.Warn("an operator has overruled a stream's move between clusters", "stream", c.String(), "step", string(c.Op))
	return nil
}
