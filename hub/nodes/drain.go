package nodes

import (
	"cmp"
	"context"
	"time"

	"petiole/internal/nats/access/accounts"
	"petiole/node/ops/admin"
)

// DrainRequest moves streams and leaderships off a node.
type DrainRequest struct {
	Node string        `json:"node"` // the node to drain; empty means the node that receives the request
	Undo bool          `json:"undo"`
	Wait time.Duration `json:"wait_ns"`
}

// DrainReport names the streams that are still on a draining node.
type DrainReport struct {
	Node   string   `json:"node"`
	Moving []string `json:"moving"` // streams whose replica or leadership is still being moved
	Kept   []string `json:"kept"`   // streams that keep a replica on the node, but have a majority and a leader without it
	Needed []string `json:"needed"` // streams that would have no majority without this node, because no other node can take over its replica
}

// drain marks a node as draining, and waits until nothing more can be moved off it.
func (f Feature) drain(ctx context.Context, req DrainRequest) (DrainReport, error) {
	r := DrainReport{Node: cmp.Or(req.Node, f.Host.Broker.Name())}
	change, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	if err := f.member().Cluster.Drain(change, r.Node, !req.Undo); err != nil || req.Undo {
		return r, forOperator(err)
	}
	if n := f.member().Cluster.State().Peer(r.Node); n != nil {
		r.Node = n.Name // use the node's name from here on, because the request may have identified it by its peer ID
	}
	for deadline := time.Now().Add(req.Wait); ; {
		r = f.leftOn(ctx, r.Node)
		if len(r.Moving) == 0 || time.Now().After(deadline) {
			return r, nil
		}
		if err := pause(ctx); err != nil {
			return r, err
		}
	}
}

func (f Feature) leftOn(ctx context.Context, node string) DrainReport {
	r := DrainReport{Node: node}
	state, now := f.member().Cluster.State(), f.survey(ctx)
	r.add(&now.Meta, true)
	for _, g := range now.Streams {
		if s := state.Stream(cmp.Or(g.Account, accounts.Global), g.Name); s != nil && s.On(node) != nil {
			r.add(&g, s.Settled)
		}
	}
	return r
}

// add records a Raft group that has a replica on the draining node: it appends the group to Moving,
// Kept or Needed, or leaves it out. settled is true if no change of the group's members is pending.
func (r *DrainReport) add(g *admin.Group, settled bool) {
	online, current, half := 0, 0, len(g.Replicas)/2
	for _, other := range g.Replicas {
		if other.Node == r.Node || other.State == admin.ReplicaOffline {
			continue
		}
		online++
		if other.State == admin.ReplicaCurrent && !other.Learner {
			current++
		}
	}
	switch {
	case settled && online <= half:
		r.Needed = append(r.Needed, g.Label())
	case !settled || current <= half:
		r.Moving = append(r.Moving, g.Label())
	case g.Name == "": // the meta group is not listed: every node keeps its replica, and hands over the leadership when it stops
	case g.Leader == r.Node:
		r.Moving = append(r.Moving, g.Label())
	default:
		r.Kept = append(r.Kept, g.Label())
	}
}
