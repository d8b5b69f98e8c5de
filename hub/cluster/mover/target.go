package mover

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"petiole/hub/cluster/meta"
	"petiole/internal/jetstream/api"
)

// offer is a cluster's answer to the question whether a stream may move. Asking changes nothing.
type offer struct {
	Listed   bool   // the cluster has a stream of that name
	Obstacle string // why the stream cannot move to this cluster
	Last     uint64 // see [meta.State.LastMove]
}

func (m *Mover) offer(ctx context.Context, req *request) (o offer, _ error) {
	if err := m.o.Cluster.Sync(ctx); err != nil {
		return o, err
	}
	var state *meta.State
	tidying, cancel := context.WithTimeout(ctx, tidyWait)
	defer cancel()
	_ = m.o.Cluster.Await(tidying, func() bool { // an obstacle that stays is the answer
		state = m.o.Cluster.State()
		o.Obstacle = state.ArrivalObstacle(req.StreamID)
		return o.Obstacle == ""
	})
	o.Listed, o.Last = state.Stream(req.Account, req.Name) != nil, state.LastMove(req.StreamID)
	nodes := m.o.Cluster.Members()
	list, err := askAll(ctx, m.askNode, nodes, request{Op: opCopy, MoveID: req.MoveID})
	if i := slices.IndexFunc(list, func(r response) bool { return r.Copy != nil }); i >= 0 && o.Obstacle == "" {
		o.Obstacle = fmt.Sprintf("keeps an old copy on node %s; `hub status` there says how to remove it", nodes[i])
	}
	return o, err
}

// arrive chooses the nodes for a stream, and returns them.
func (m *Mover) arrive(ctx context.Context, req *request) (targets []api.DesiredPeer, _ error) {
	if err := m.o.Router.LoadAccount(ctx, req.Account); errors.Is(err, api.ErrClusterNotAvail) {
		return nil, fmt.Errorf("node %s cannot find the account %s", m.self, req.Account)
	} else if err != nil {
		return nil, err
	}
	if err := m.record(ctx, meta.MoveStep{Op: meta.MoveArrive, MoveID: req.MoveID, Cluster: req.Cluster, Stream: req.Stream}); err != nil {
		return nil, err
	}
	state := m.o.Cluster.State()
	mv := state.Move(req.StreamID)
	if !mv.Is(req.MoveID, meta.Arriving) {
		return nil, refuse("cluster %s has ended this move of stream %s; move it again", m.o.Name, req.StreamID)
	}
	for _, name := range mv.Stream.Nodes() {
		n := state.Node(name)
		if n == nil {
			return nil, refuse("node %s was removed; move stream %s again", name, req.StreamID)
		}
		targets = append(targets, api.DesiredPeer{Name: name, Peer: n.Identity})
	}
	_, err := askAll(ctx, m.askNode, mv.Stream.Nodes(), request{Op: opReaders, MoveID: req.MoveID, Readers: req.Readers})
	return targets, err
}

func (m *Mover) checkReaders(ctx context.Context, req *request) error {
	if m.o.Readers == nil {
		return nil
	}
	for _, r := range req.Readers {
		if err := m.o.Readers.Arriving(ctx, req.StreamID, r); err != nil {
			return refuse("stream %s cannot move: node %s %v", req.StreamID, m.self, err)
		}
	}
	return nil
}

// take lists a given stream, and waits until it serves. It reports whether the group that was founded on the
// copies is gone, by a recovery or a deletion.
func (m *Mover) take(ctx context.Context, req *request) (differs bool, _ error) {
	if err := m.record(ctx, meta.MoveStep{Op: meta.MoveTake, MoveID: req.MoveID, Index: req.Index}); err != nil {
		return false, err
	}
	switch mv := m.o.Cluster.State().Move(req.StreamID); {
	case mv == nil || mv.Taken < req.Number:
		return false, refuse("it no longer has its copies, so take the stream back")
	case mv.Taken > req.Number:
		return true, nil
	}
	leader, err := m.o.Cluster.AwaitLeader(ctx, req.Account, req.Name)
	if errors.Is(err, api.ErrStreamNotFound) { // an operator may have deleted it because its copies were lost
		return true, nil
	}
	if err == nil {
		_, err = m.askNode(ctx, leader, request{Op: opServing, MoveID: req.MoveID})
	}
	s := m.o.Cluster.State().Stream(req.Account, req.Name)
	return s != nil && s.UID == req.UID && s.FoundedAt != req.Index, err
}
