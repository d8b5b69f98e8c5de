package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/storage/replication"
)

// An operation waits up to arrivalGrace for a connected node that is not ready yet, and up to
// adoptionGrace for one that is still adding its own streams to the meta state. Both times count
// from that node's last change (contact.changed).
const (
	arrivalGrace  = 3 * time.Second
	adoptionGrace = time.Minute
)

// metaRequest asks the meta leader to commit a command. Without a command it asks for the leader's
// applied index.
type metaRequest struct {
	Group   multiraft.ID
	Command *meta.Command `json:",omitempty"`
}

type metaResponse struct {
	Cluster string
	Index   uint64
	Result  meta.Result
}

// Sync waits until [Node.State] includes everything that was committed before the call. It also
// waits until nodes that have just joined have added their unreplicated streams to the state.
func (n *Node) Sync(ctx context.Context) error {
	ctx, cancel := ensureDeadline(ctx)
	defer cancel()
	if err := n.await(ctx, func() bool { return n.MetaLeader() != "" && !slices.ContainsFunc(n.dir.contacts(), adopting) }); err != nil {
		return err
	}
	return n.catchUp(ctx)
}

func adopting(c contact) bool {
	return c.trusted() && c.Adopting && time.Since(c.changed) < adoptionGrace
}

// arriving reports whether a connected node is expected to become ready shortly, or is still adding
// its own streams to the meta state.
func arriving(c contact) bool {
	return adopting(c) || c.trusted() && !c.Ready && time.Since(c.changed) < arrivalGrace
}

func (n *Node) noneArriving() bool { return !slices.ContainsFunc(n.dir.contacts(), arriving) }

func (n *Node) catchUp(ctx context.Context) error {
	_, err := n.commit(ctx, nil)
	return err
}

// propose commits a command, and waits until this node has applied it.
func (n *Node) propose(ctx context.Context, c meta.Command) (meta.Result, error) {
	res, err := n.commit(ctx, &c)
	if err == nil && res.Err != nil {
		err = res.Err
	}
	return res, err
}

func (n *Node) commit(ctx context.Context, c *meta.Command) (meta.Result, error) {
	if n.host == nil {
		return meta.Result{}, api.ErrClusterNotAvail
	}
	ctx, cancel := ensureDeadline(ctx)
	defer cancel()
	var replica *metaReplica
	if err := n.await(ctx, func() bool { replica = n.member.replica.Load(); return replica != nil && replica.current.Load() }); err != nil {
		return meta.Result{}, err
	}
	resp, err := n.callMeta(ctx, replica.id, c)
	if err == nil {
		err = n.await(ctx, func() bool { return n.State().Index >= resp.Index || n.removed() })
	}
	return resp.Result, err
}

// callMeta retries a request until a leader of the meta group responds. The command's ID makes the
// retries idempotent.
func (n *Node) callMeta(ctx context.Context, id multiraft.ID, c *meta.Command) (metaResponse, error) {
	if c != nil {
		c.ID = newIdentifier()
	}
	for {
		var leader string
		var leaderCtx context.Context
		err := n.await(ctx, func() bool { leader, leaderCtx = n.dir.meta(); return leader != "" })
		if err != nil || n.dir.newest() != id || n.removed() {
			return metaResponse{}, api.ErrClusterNotAvail
		}
		attempt, cancel := context.WithCancel(ctx)
		stop := context.AfterFunc(leaderCtx, cancel)
		resp, err := call[metaResponse](attempt, n, leader, metaService, metaRequest{id, c})
		stop()
		cancel()
		if err == nil || permanentError(err) != nil {
			return resp, err
		}
		if !retry.Sleep(ctx, retryPause) || n.ctx.Err() != nil {
			return resp, api.ErrClusterNotAvail
		}
	}
}

func (n *Node) serveMeta(ctx context.Context, from string, req metaRequest) (resp metaResponse, err error) {
	replica, c := n.member.replica.Load(), req.Command
	switch {
	case replica == nil || replica.id != req.Group:
		return resp, replication.ErrNotLeader
	case c == nil:
		err = readLinearizably(ctx, replica.Read)
		return metaResponse{Index: n.State().Index}, err
	case c.Admit != nil && (c.Admit.Name != from || c.Admit.Identity != n.dir.contact(from).Identity):
		return resp, errUntrusted // a node may ask for admission only under its own name and identity, so it cannot displace another connected node
	case c.Create != nil, c.Update != nil, c.RemovePeer != nil, c.Remove != nil, c.Rebalance, c.Move != nil && c.Move.Op == meta.MoveArrive:
		if err := n.await(ctx, n.noneArriving); err != nil {
			return resp, err
		}
	}
	resp, err = n.submit(ctx, replica, c)
	resp.Cluster = n.dir.own().Cluster
	return resp, err
}

// submit proposes a command on the meta leader.
func (n *Node) submit(ctx context.Context, replica *metaReplica, c *meta.Command) (metaResponse, error) {
	c.Version, c.View = n.commonVersion(), n.view()
	b, err := json.Marshal(c)
	if err != nil {
		return metaResponse{}, err
	}
	class, done := replication.Urgent, make(proposalResult, 1)
	if c.Create != nil {
		class = replication.Normal
	}
	if err := replica.Propose(n.machine.term.Load(), class, done, b); errors.Is(err, replication.ErrNoRoom) {
		return metaResponse{}, api.ErrInsufficientResources
	} else if err != nil {
		return metaResponse{}, err
	}
	replica.Kick()
	select {
	case resp, ok := <-done:
		if !ok {
			return resp, replication.ErrNotLeader
		}
		if resp.Result.Skipped {
			return resp, api.ErrClusterNotAvail
		}
		return resp, nil
	case <-ctx.Done():
		return metaResponse{}, ctx.Err()
	}
}

// view returns the inputs that the meta leader adds to a command: the member nodes that are ready
// to take replicas, and Options.UniqueTag.
func (n *Node) view() meta.View {
	s, v := n.State(), meta.View{UniqueTag: n.o.UniqueTag}
	for _, c := range n.dir.contacts() {
		if m := s.Node(c.name); m != nil && m.Identity == c.Identity && c.trusted() && c.Ready && !c.Stopping {
			v.Online = append(v.Online, c.name)
		}
	}
	return v
}

// readLinearizably starts a linearizable read by calling read, and waits for its result.
func readLinearizably(ctx context.Context, read func(done func(error))) error {
	done := make(chan error, 1)
	read(func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
