package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"petiole/internal/access/accounts"
	"petiole/internal/cli"
	"petiole/internal/input"
	"petiole/internal/ops/admin"
)

const doDrain = "drain"

type drainRequest struct {
	Node string        `json:"node"` // the node to drain; empty means the node that receives the request
	Undo bool          `json:"undo"`
	Wait time.Duration `json:"wait_ns"`
}

// drainReport names the streams that are still on a draining node.
type drainReport struct {
	Node   string   `json:"node"`
	Moving []string `json:"moving"` // streams whose replica or leadership is still being moved
	Kept   []string `json:"kept"`   // streams that keep a replica on the node, but have a majority and a leader without it
	Needed []string `json:"needed"` // streams that would have no majority without this node, because no other node can take over its replica
}

func drainCommand(f *cli.Flags) *cobra.Command {
	var req drainRequest
	c := &cobra.Command{
		Use:   "drain [NODE]",
		Short: "Move streams and leaderships off a node before maintenance",
		Long: `Move streams and leaderships off a node, by default the one that this command connects to.
Until --undo, even across restarts, the node holds only the replicas that no other node can
take. It keeps its clients and edges. The edges move to other nodes when it stops.

The exit code is 0 if the node can stop without interrupting a stream.`,
		Args: optionalArg(&req.Node, "node"),
		RunE: func(cmd *cobra.Command, _ []string) error {
			var r drainReport
			if err := askCluster(cmd, f, doDrain, req, &r); err != nil {
				return err
			}
			switch out := cmd.OutOrStdout(); {
			case req.Undo:
				fmt.Fprintf(out, "node %s takes streams again; `hub rebalance` gives it its share\n", r.Node)
			case len(r.Needed) > 0:
				return fmt.Errorf("node %s is draining, but these have no majority without it: %s; start the other nodes, or add one that fits their placement", r.Node, shortList(r.Needed))
			case len(r.Moving) > 0:
				return fmt.Errorf("node %s is still handing over %s; repeat the command to wait longer", r.Node, shortList(r.Moving))
			case len(r.Kept) > 0:
				fmt.Fprintf(out, "node %s leads no stream and can stop; no other node can take its replicas of %s\n", r.Node, shortList(r.Kept))
			default:
				fmt.Fprintf(out, "node %s is empty and can stop\n", r.Node)
			}
			return nil
		},
	}
	c.Flags().BoolVar(&req.Undo, "undo", false, "let the node take streams again")
	req.Wait = 10 * time.Minute
	c.Flags().Var((*input.DurationFlag)(&req.Wait), "wait", "how long to wait; draining continues afterwards")
	return c
}

// shortList joins the first five names and counts the rest.
func shortList(names []string) string {
	const most = 5
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}

// drain marks a node as draining, and waits until nothing more can be moved off it.
func (m *member) drain(ctx context.Context, req drainRequest) (drainReport, error) {
	r := drainReport{Node: cmp.Or(req.Node, m.app.Broker.Name())}
	change, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	if err := m.node.Cluster.Drain(change, r.Node, !req.Undo); err != nil || req.Undo {
		return r, explain(err)
	}
	if n := m.node.Cluster.State().Peer(r.Node); n != nil {
		r.Node = n.Name // use the node's name from here on, because the request may have identified it by its peer ID
	}
	for deadline := time.Now().Add(req.Wait); ; {
		if r = m.leftOn(ctx, r.Node); len(r.Moving) == 0 || time.Now().After(deadline) {
			return r, nil
		}
		if err := pause(ctx); err != nil {
			return r, err
		}
	}
}

func (m *member) leftOn(ctx context.Context, node string) drainReport {
	r := drainReport{Node: node}
	state, now := m.node.Cluster.State(), m.survey(ctx)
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
func (r *drainReport) add(g *admin.Group, settled bool) {
	online, current, half := 0, 0, len(g.Replicas)/2
	for _, other := range g.Replicas {
		if other.Node == r.Node || other.State == admin.ReplicaOffline {
			continue
		}
		if online++; other.State == admin.ReplicaCurrent && !other.Learner {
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
