package broker

import (
	"context"
	"crypto/tls"
	"slices"
	"strings"

	"petiole/internal/nats/access/guard"
)

// This file holds what a [Leaf] needs in addition if it speaks nats-server's leaf-node protocol.

// ConnLeafWS is the connection type of a leaf node on the WebSocket port. On its own port it has the
// type [ConnEdge].
const ConnLeafWS = "LEAFNODE_WS"

// LeafNode is the [LeafKind] of a leaf whose other end is a nats-server.
type LeafNode struct {
	// Cluster is the other end's cluster, or "". Leaves of one cluster get neither each other's
	// messages nor each other's interest, because their own routes carry those.
	Cluster string
	// ServerID identifies the other end.
	ServerID string
	// Spoke is set if the other end is this server's hub. Hubs do not learn each other's interest.
	Spoke bool
	// Isolated keeps the interest of all other leaves of the cluster from this one.
	Isolated bool
	// Rights are what the other end may publish. The caller matches them with the subject on the wire.
	// The broker asks them if a message affects more than its own subject.
	Rights Permissions
	// Crowded is like [LeafOptions.Congested], for a queue that is so long that publishers should
	// pause too. The field may be nil.
	Crowded func() <-chan struct{}
	// Refused is called once for each message that [LeafOptions.Refuses] has kept from the leaf, but not
	// in dry runs. The field may be nil.
	Refused func(subj []byte, why string)
	// ToHub reports whether the other end is this edge's own hub, in the account of the link. It must
	// not block. The field may be nil.
	ToHub func() bool
	// Uploaded is called for a message that crosses this connection, and that a handler of the subject
	// filter also passes to the hub. It must not block. The field may be nil.
	Uploaded func(filter string, subj []byte, fromPeer bool)
}

// NoteUpload records that the handler passes m to the hub, through an export or as a write to an import.
func (m *Msg) NoteUpload() {
	p := m.pub.parent.first()
	r := p.ensureLeaves()
	r.upload = m.filter
	if r.from == nil || m.trace != nil {
		return
	}
	if n, ok := r.from.o.Kind.(*LeafNode); ok && n.Uploaded != nil {
		n.Uploaded(m.filter, m.Subject, true)
	}
}

// isSecondWayToHub reports whether l is a leaf node whose other end is also that of this edge's link.
func (l *Leaf) isSecondWayToHub() bool {
	n, ok := l.o.Kind.(*LeafNode)
	return ok && n.ToHub != nil && n.ToHub()
}

// NewID returns an ID that no client or leaf has. [Account.NewLeaf] keeps it for a [LeafNode].
func (s *Server) NewID() uint64 { return s.lastID.Add(1) }

// Leafnodes returns the number of the account's open leaves that are a [LeafNode].
func (a *Account) Leafnodes() int { return int(a.leafnodes.Load()) }

func (*LeafNode) traits() *leafTraits           { return &leafNodeTraits }
func (*LeafNode) count(a *Account, delta int32) { a.leafnodes.Add(delta) }

// sameCluster reports whether both leaves lead to the same cluster of nats-servers.
func (n *LeafNode) sameCluster(other *LeafNode) bool {
	return n.Cluster != "" && n.Cluster == other.Cluster
}

func (n *LeafNode) returnsTo(s *LeafSubscription, from *Leaf, p *Publisher) bool {
	other, ok := from.o.Kind.(*LeafNode)
	if !ok {
		return false
	}
	if p.outer == nil {
		return s.leaf == from || n.sameCluster(other)
	}
	// The message has crossed an import. A leaf node gets it in that form. A hub does not, because it
	// usually has the same import. The exception is a queue group that the hub has left to this server.
	return n.Spoke && other.Spoke && (n.sameCluster(other) || n.ServerID == other.ServerID) && (s.queue == "" || p.src.via != viaStreamImport)
}

// learns reports whether the leaf node l is told of a subscription to subj.
func (l *Leaf) learns(subj string, by subscriber) bool {
	n := l.o.Kind.(*LeafNode)
	detectsLoops := strings.HasPrefix(subj, guard.LoopPrefix)
	if by.leaf == nil {
		return !by.farLeaf || !n.Isolated || detectsLoops
	}
	other, isNode := by.leaf.o.Kind.(*LeafNode)
	if by.leaf == l || isNode && n.sameCluster(other) {
		return false
	}
	toHub := by.leaf.traits.toHub || isNode && other.Spoke
	return detectsLoops || !n.Isolated && (!n.Spoke || !toHub)
}

// WatchAll is [Leaf.Watch] for a [LeafNode]. It covers all subjects, and reports by how many
// receivers an interest has grown or shrunk. It ends with the leaf.
func (l *Leaf) WatchAll(fn func(in Interest, delta int)) {
	l.acc.ensureInterestWatches()
	l.acc.deriveInterest()
	l.acc.addWatcher(filterKey{filter: ">", counted: true, access: true}, &interestWatcher{leaf: l, count: fn})
}

// AwaitInterest waits while other nodes are far behind in learning of subscriptions. A caller that
// changes many subscriptions calls it now and then, with no lock held.
func (l *Leaf) AwaitInterest() {
	if await := l.acc.srv.awaitInterest.Load(); await != nil {
		(*await)(l.done)
	}
}

// send also makes p wait after its batch if the queue of the leaf node is nearly full.
func (n *LeafNode) send(p *Publisher, l *Leaf, m *LeafMsg) {
	r, toHub := p.first().leaves, l.isSecondWayToHub()
	if r != nil && r.claimed && (toHub || guard.Classify(p.to) == guard.API) {
		return // the link has the write. One to an imported bucket is for the link's hub, whatever the domain of this server
	}
	m.Exported = r != nil && p.outer == nil && r.exported
	if r != nil && r.upload != "" && n.Uploaded != nil {
		n.Uploaded(r.upload, m.Subject, false)
	}
	l.o.Send(m)
	if n.Crowded != nil && p.root.waits() {
		if short := n.Crowded(); short != nil {
			p.HoldBack(leafBacklog(short), m.Size())
		}
	}
}

// refused calls [LeafNode.Refused], unless it has done so for the current message.
func (n *LeafNode) refused(p *Publisher, l *Leaf, why string) {
	if n.Refused == nil || why == refusedReturn || why == refusedStandby || why == refusedAccess {
		return
	}
	if r := p.ensureLeaves(); !slices.Contains(r.refusers, l) {
		r.refusers = append(r.refusers, l)
		n.Refused(p.to, why)
	}
}

func (n *LeafNode) mayPublishAll(_ *perms, pattern []byte) bool {
	return newPerms(&n.Rights).mayPublishAll(pattern)
}

func (*LeafNode) mayUseReply(p *perms, reply []byte) bool {
	switch guard.Classify(reply) {
	case guard.Ack, guard.Response: // a nats-server's imported services have reply subjects like ours
		return true
	}
	return p.mayUseReply(reply)
}

// LeafLogins are the logins of the port for leaf nodes. They are immutable.
type LeafLogins struct {
	own      *auth // nil if leaf nodes log in like clients
	mapUsers bool
}

// NewLeafLogins checks the users. Without any, leaf nodes log in like clients. With mapUsers, the
// certificate names the user.
func NewLeafLogins(users []User, mapUsers bool) (*LeafLogins, error) {
	if len(users) == 0 {
		return &LeafLogins{mapUsers: mapUsers}, nil
	}
	own, err := newAuth(&Options{Users: users})
	return &LeafLogins{own: own, mapUsers: mapUsers}, err
}

// AdmitLeaf authenticates a leaf node. state is nil without TLS. It may be called again with the
// same l, though not concurrently.
func (s *Server) AdmitLeaf(ctx context.Context, logins *LeafLogins, l *Login, state *tls.ConnectionState) (*Admission, error) {
	set := s.set.Load()
	l.prepareExternal(ctx, s, set)
	ln, users := *l.ln, *set.auth
	if logins.own != nil {
		users = *logins.own
	}
	if l.ConnType == ConnLeafWS && set.listeners[ConnWebSocket].guarded {
		users = *users.withoutAnonymous()
	}
	users.mapUsers = logins.mapUsers
	ln.auth = &users
	l.ln, l.tls = &ln, state
	if logins.own != nil || set.Admit == nil {
		return l.Listed()
	}
	adm, err := set.Admit(ctx, l)
	if err == nil && adm == nil {
		err = ErrNotAuthorized
	}
	return adm, err
}
