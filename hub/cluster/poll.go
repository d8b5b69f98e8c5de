package cluster

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"petiole/hub/cluster/multiraft"
	"petiole/hub/cluster/routes"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
)

// pollResponse carries a node's changes, such as the streams that it leads, in response to another
// node's long poll. The mesh delivers the response after the sender's subscription changes. So a
// node that knows a stream's leader also knows the stream's subjects.
type pollResponse struct {
	Seq     uint64
	Card    nodeInfo
	Whole   bool                         `json:",omitempty"` // Leads lists all groups that the node leads, not only the changes
	Leads   map[multiraft.ID]leaderClaim `json:",omitempty"`
	Usage   map[string]accountUsage      `json:",omitempty"`
	Refused string                       `json:",omitempty"` // set to the polling node's identity if that node was removed from the cluster
}

// greeting is the first message that two nodes exchange when they connect.
type greeting struct {
	nodeInfo
	// Seen holds the boot counter and log position that the sender remembers of each other node, by
	// identity. It is nil if the sender has no [history].
	Seen map[string]run `json:",omitzero"`
}

// Hello returns the encoded greeting, which the mesh sends to each node that connects.
func (n *Node) Hello() []byte {
	g := greeting{nodeInfo: n.dir.own()}
	if n.history != nil {
		g.Seen = n.history.seen()
	}
	b, _ := json.Marshal(g) // cannot fail: only strings and numbers
	return b
}

func (n *Node) peerChanged(p routes.Peer, up bool) {
	n.dir.remove(p.Name)
	if up {
		n.greet(p)
	} else if n.history != nil {
		n.history.urgent.Wake() // save the log position that the other node last reported without delay
	}
	n.reviewPeers()
	n.changes.raise()
}

// greet adds a newly connected node to the directory. First it checks whether that node has
// evidence that this node's disk was rolled back, because Raft messages flow as soon as the node is
// in the directory.
func (n *Node) greet(p routes.Peer) {
	var g greeting
	if json.Unmarshal(p.Hello, &g) != nil {
		g = greeting{} // a malformed greeting counts as protocol version 0, so the node is refused
	}
	witness := g.Seen != nil && n.history != nil
	if seen, ok := g.Seen[n.dir.own().Identity]; ok && witness {
		n.history.check(p.Name, seen)
	}
	ctx, cancel := context.WithCancel(n.ctx)
	l := &peerState{name: p.Name, nodeInfo: g.nodeInfo, changed: time.Now(), leads: map[multiraft.ID]leaderClaim{}, cancel: cancel}
	n.dir.add(l, func() {
		n.wg.Go(func() { n.poll(ctx, l) })
		if witness {
			n.wg.Go(func() { n.history.announce(ctx, p.Name) })
		}
	})
}

// reviewPeers updates which nodes this node exchanges Raft messages with, and which node it regards as
// the meta leader.
func (n *Node) reviewPeers() {
	var voting []multiraft.NodeID
	if len(n.State().Removed) > 0 {
		for _, m := range n.member.status().Members {
			voting = append(voting, m.Replica.Node())
		}
	}
	refused, down := n.dir.reviewPeers(n.State, voting)
	for _, c := range refused {
		n.log.Warn("a connected node takes no part in JetStream", "name", c.name, "reason", c.refusalReason)
	}
	for _, number := range down {
		n.host.NodeDown(number)
	}
}

// poll long-polls a node for its changes while it is connected.
func (n *Node) poll(ctx context.Context, l *peerState) {
	for seq := uint64(0); ctx.Err() == nil; {
		in, err := call[pollResponse](ctx, n, l.name, pollService, seq)
		if err != nil {
			retry.Sleep(ctx, tick)
			continue
		}
		seq = in.Seq
		n.dir.applyPoll(l, &in)
	}
}

func (n *Node) servePoll(ctx context.Context, from string, seq uint64) (*pollResponse, error) {
	for {
		out, fresh := n.dir.since(seq)
		if out != nil {
			if c := n.dir.contact(from); c.refusalReason != "" && slices.Contains(n.State().Removed, c.Identity) {
				out.Refused = c.Identity
			}
			return out, nil
		}
		select {
		case <-fresh:
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-n.ctx.Done():
			return nil, api.ErrClusterNotAvail
		}
	}
}

// shareUsage exchanges the accounts' storage usage with the other nodes, so that an account's
// limits apply to its total on all connected nodes.
func (n *Node) shareUsage() {
	tenants := n.o.Engine.Tenants()
	names, own := tenants.Names(), map[string]accountUsage{}
	for _, name := range names {
		if n.State().Usage(name).Streams == 0 {
			continue
		}
		if u := tenants.Get(name).Used(); u != (accountUsage{}) {
			own[name] = u
		}
	}
	others := n.dir.exchangeUsage(own)
	for _, name := range names {
		if u := others[name]; u != n.remote[name] {
			tenants.Get(name).SetRemote(u)
			n.remote[name] = u
		}
	}
}
