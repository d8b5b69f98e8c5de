package meta

import (
	"slices"

	"petiole/hub/cluster/multiraft"
	"petiole/internal/jetstream/api"
)

func (t *step) admit(c *Admit) Result {
	switch same := t.Peer(c.Identity); {
	case slices.Contains(t.Removed, c.Identity):
		return Result{Err: api.ErrClusterServerNotMember}
	case same != nil && same.Name != c.Name:
		return Result{Err: refusal("the store of %s is a copy of that of %s; start it with an empty store", c.Name, same.Name)}
	case c.Version < t.Version:
		return Result{Err: refusal("the cluster uses version %d of its protocol and %s knows only %d; upgrade it", t.Version, c.Name, c.Version)}
	}
	if len(t.Nodes) > 0 && !slices.ContainsFunc(t.Nodes, func(n *Node) bool { return n.Group >= c.Group }) {
		t.revoke()
	}
	var n Node
	old := t.Node(c.Name)
	if old != nil {
		n = *old
	}
	replica := c.Replica
	if n.Identity != c.Identity {
		for replica.Node() == 0 || t.Numbered(replica.Node()) != nil {
			replica = t.newID(multiraft.NodeID(t.random()))
		}
		if old != nil { // the node has returned with a new disk, so ban its previous identity
			t.Removed = append(slices.Clip(t.Removed), old.Identity)
		}
	} else if replica.Node() != n.Number() { // the node has asked with another number than its own, because it missed the response that assigned that number
		replica = t.newID(n.Number())
	}
	if n.Replica != replica || n.Group != c.Group {
		n.Replica, n.Group, n.Since = replica, c.Group, t.Rev
	}
	n.Profile = c.Profile
	t.storeNode(n)
	return Result{Replica: replica}
}

// revoke runs when a recovered meta group starts. It drops the pending orders to remove moved
// replicas, and the pending stream configurations. Both can remove messages, and may have been
// cancelled by commands that were lost in the recovery. If a copy of a stream is really unwanted,
// its node reports it again.
func (t *step) revoke() {
	t.Recovered = t.Rev
	for stone := range t.tombstones.Values("") {
		if !stone.Deleted {
			t.dropTombstone(stone)
		}
	}
	for old := range t.All() {
		if old.Pending {
			s := old.clone()
			s.Pending = false
			t.store(s)
		}
	}
}

func (t *step) storeNode(n Node) {
	t.Nodes = slices.Clone(t.Nodes)
	if i, ok := t.findNode(n.Name); ok {
		t.Nodes[i] = &n
	} else {
		t.Nodes = slices.Insert(t.Nodes, i, &n)
	}
}

func (t *step) drain(c *Drain) *api.Error {
	old := t.Peer(c.Peer)
	if old == nil {
		return api.ErrClusterServerNotMember
	}
	if m := t.moveOn(old.Name); m != nil && c.On {
		return m.Refusal()
	}
	n := *old
	n.Draining, n.Leaving = c.On, n.Leaving && c.On
	t.storeNode(n)
	t.repair()
	return nil
}

func (t *step) remove(c *Remove) *api.Error {
	old := t.Peer(c.Peer)
	if old == nil {
		return api.ErrClusterServerNotMember
	}
	if m := t.moveOn(old.Name); m != nil && t.view.online(old.Name) {
		return m.Refusal()
	}
	if !t.dispensable(t.view, old) {
		return refusal("without %s the cluster has no majority online; first start or remove the nodes that are offline", old.Name)
	}
	n := *old
	n.Leaving = true
	t.storeNode(n)
	if !t.view.online(n.Name) {
		t.expel(t.Node(n.Name))
	}
	t.repair()
	return nil
}

// dispensable reports whether the meta group keeps a majority without a node.
func (s *State) dispensable(v View, n *Node) bool {
	var rest []string
	for _, o := range s.Nodes {
		if o != n && !o.Leaving && o.Group >= n.Group {
			rest = append(rest, o.Name)
		}
	}
	return v.majority(rest) || !v.online(n.Name) && slices.ContainsFunc(rest, v.online)
}

// mayRemove reports whether a leaving node can be removed, because it has handed over all its
// replicas. A node that is only restarting must still hand them over.
func (s *State) mayRemove(v View, n *Node) bool {
	if !n.Leaving || !s.dispensable(v, n) {
		return false
	}
	for st := range s.All() {
		if st.On(n.Name) != nil {
			return false
		}
	}
	for range s.Tombstones(n.Name) {
		return !v.online(n.Name)
	}
	return true
}

// expel removes a node. The orders to remove its copies of streams (tombstones) stay, because its
// files may return under a new identity.
func (t *step) expel(n *Node) {
	t.Nodes = slices.DeleteFunc(slices.Clone(t.Nodes), func(o *Node) bool { return o == n })
	t.Removed = append(slices.Clip(t.Removed), n.Identity)
}
