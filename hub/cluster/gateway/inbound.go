package gateway

import (
	"io"
	"maps"
	"slices"
	"time"

	"petiole/hub/cluster/peering"
	"petiole/internal/nats/broker"
)

// interestWindow is how many subscription changes the other cluster may lag behind before
// subscribing clients have to wait; see [peering.Feed.Window]. It is large, because confirming that
// many changes takes a round trip between clusters.
const interestWindow = 32 << 10

// inbound is a connection that a node of another cluster has dialled.
type inbound struct {
	link
	inbox *peering.Inbox
	left  bool // the other node has said that it stops
}

// admit implements [peering.Admit].
func (g *Gateway) admit(c *peering.Conn, h *peering.Hello) (answer peering.Hello, serve func(), err error) {
	switch err = g.endpoint.Authenticate(h); {
	case err != nil:
	case h.Cluster == "":
		err = peering.Refuse("the hello names no cluster")
	case h.Cluster == g.o.Cluster:
		err = peering.Refuse("both nodes belong to cluster %q: correct `gateway { name }` or the `urls` in `gateways`", h.Cluster)
	case !g.allows(h.Cluster):
		err = peering.Refuse("cluster %q has `reject_unknown_cluster`: add %q to its `gateways`", g.o.Cluster, h.Cluster)
	case h.Service == tunnelService && g.o.Joiner != nil:
		return g.hello(), func() { g.serveTunnel(c, h) }, nil
	case h.Reached > len(g.directory(g.peers()).Siblings):
		err = &peering.Refusal{Code: "no better", Text: "this node reaches no more nodes"}
	}
	return g.hello(), func() {
		in := &inbound{link: newLink(g, c, h)}
		o := peering.InboxOptions{
			Account: g.account, Deliver: in.deliver, StreamOf: g.o.StreamOf, MaxPending: g.o.MaxPending,
			Deadline: g.o.Broker.WriteDeadline, Gateway: true, Feedback: in.out, Overflow: in.overflow,
		}
		in.inbox = peering.NewInbox(in.ctx, o)
		in.serve()
	}, err
}

// allows reports whether this node may connect with a cluster.
func (g *Gateway) allows(cluster string) bool {
	return !g.o.RejectUnknown || slices.ContainsFunc(g.o.Remotes, func(r Remote) bool { return r.Name == cluster })
}

func (in *inbound) serve() {
	defer in.discard()
	defer in.calls.Wait()
	in.g.register(in)
	defer in.g.unregister(in)
	defer in.g.o.Interest.Cluster().Follow(&peering.Feed{Calls: in.calls, Window: interestWindow, Merge: true})()
	in.run(peering.Session{Frame: in.onFrame, Idle: in.inbox.Flush, OnRead: in.inbox.OnRead, Bulk: true, Silent: in.grace})
}

// discard runs after the connection has ended. It counts the messages that are still queued as
// dropped.
func (in *inbound) discard() {
	n := in.inbox.Discard()
	in.discarded("undelivered", n)
	if routes := in.g.o.Mesh; routes != nil && !in.left && in.g.ctx.Err() == nil {
		routes.ReportBreak()
	}
	in.g.mu.RLock()
	defer in.g.mu.RUnlock()
	if r := in.g.remotes[in.hello.Cluster]; r != nil {
		r.dropped.Add(uint64(n))
	}
}

// register adds an inbound connection, and sends over it this cluster's list of streams and all
// later changes. It also starts the connection in the other direction, which is needed for replies.
func (g *Gateway) register(in *inbound) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inbound[in] = struct{}{}
	if routes := g.o.Mesh; routes != nil {
		routes.ReportReturn(&g.returns, in.hello.Cluster+" "+in.hello.Name, in.hello.ID)
	}
	if g.catalog != nil {
		in.out.SendJSON(peering.TypeCatalog, diff(nil, g.catalog))
	}
	g.hintLocked(in.hello.Cluster, []string{in.hello.Addr})
	g.poke()
}

func (g *Gateway) unregister(in *inbound) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.inbound, in)
}

// accepted lists the inbound connections.
func (g *Gateway) accepted() []*inbound {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return slices.Collect(maps.Keys(g.inbound))
}

func (in *inbound) onFrame(t peering.Type, content []byte) error {
	switch t {
	case peering.TypeMessage:
		return in.inbox.Message(t, content)
	case peering.TypeDirected:
		return in.inbox.Directed(content)
	case peering.TypeBye:
		in.inbox.Drain()
		in.left = true
		return io.EOF
	}
	return in.onCommon(t, content)
}

// deliver publishes a message from another cluster in this cluster. A reply is passed to the node
// that sent the request and published there, because only that node is sure to know the
// subscription to the inbox.
func (in *inbound) deliver(_ peering.Type, p *broker.Publisher, m *broker.Forwarded) {
	if len(m.Note) > 0 {
		m.Answer = in.answerConfirmation
	}
	if foreign := in.g.foreign; foreign != nil && len(m.Node) == 0 && foreign(m.Account, in.hello.Cluster, m.Target()) {
		m.MarkForeign()
	}
	if routes := in.g.o.Mesh; len(m.Node) == 0 || routes == nil || !routes.Enter(p, m) {
		p.RelayGateway(m)
	}
}

func (in *inbound) overflow(account, stream string) {
	in.g.log.Warn("messages from another cluster are dropped because their stream does not keep up; wait for acknowledgements when publishing", "cluster", in.hello.Cluster, "account", account, "stream", stream)
}

// account returns a configured account, or nil. An unknown account is logged once. Only the first
// attempt to load an unknown account blocks the connection.
func (g *Gateway) account(name string) *broker.Account {
	a, _ := g.o.Broker.Lookup(name)
	if a != nil {
		return a
	}
	if last, logged := g.unknown.Load(name); logged {
		if g.o.Find != nil && time.Since(last.(time.Time)) > peering.FindAgain && g.unknown.CompareAndSwap(name, last, time.Now()) {
			g.wg.Go(func() { g.o.Find(name) })
		}
		return nil
	}
	if g.o.Find != nil {
		g.o.Find(name)
		a, _ = g.o.Broker.Lookup(name)
		if a != nil {
			return a
		}
	}
	if _, logged := g.unknown.LoadOrStore(name, time.Now()); !logged {
		g.log.Warn("messages from another cluster are dropped because their account is not configured here; give all nodes the same accounts", "account", name)
	}
	return nil
}
