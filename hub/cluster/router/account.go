package router

import (
	"sync"
	"sync/atomic"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

const (
	// admitted is a flag that is stored in a message's hop count. It marks a queued request that is
	// passed to the account's handler a second time, after a majority has confirmed that this node
	// leads the stream. The second pass is needed because only a broker handler may call the
	// engine. A hop count that comes from another node never has this bit.
	admitted = 0x80
	// offered is a flag like admitted, but marks a queued pull request, acknowledgement or
	// flow-control reply. Those are passed to the handler again without a majority confirming the
	// leadership.
	offered = 0x40
	// freeHops is how many times a message may be forwarded before further forwarding is delayed.
	// That many hops suffice to cross a gateway that has a node without JetStream on each side.
	// More hops mean that the nodes disagree about the stream's leader.
	freeHops = 4
	// maxReroutes is the highest hop count at which a message is still routed again after an engine
	// has returned it because that node no longer leads the stream.
	maxReroutes = freeHops + 6
)

// account routes the messages of one account.
type account struct {
	*broker.Account
	r          *Router
	tenant     *tenant.Account // nil on a node without JetStream
	publishers sync.Pool       // of *broker.Publisher
	lists      chan struct{}   // a semaphore that limits the concurrent STREAM.LIST requests
	loading    atomic.Bool     // true while the account is being loaded in the background

	mu     sync.Mutex          // guards the fields below, and those of the queues
	queues map[queueKey]*queue // a queue exists only while messages wait in it
	bytes  int                 // the bytes of the messages that wait in queues, or whose operations are running
}

// registerAccount registers the handlers of an account.
func (r *Router) registerAccount(b *broker.Account) {
	a := &account{Account: b, r: r, queues: map[queueKey]*queue{}, lists: make(chan struct{}, maxLists)}
	a.publishers.New = func() any {
		p := b.NewPublisher()
		p.Pace(r.life.Context().Done())
		return p
	}
	r.accounts.Store(b, a)
	handle := a.relay
	if r.o.Engine != nil {
		a.tenant, handle = r.o.Engine.Tenants().Add(b), a.handle
	}
	domain := r.o.Broker.Settings().Domain
	handleRequest := broker.Requests(func(m *broker.Msg) {
		if jetstream.ForeignAck(m, domain) {
			m.Decline()
		} else {
			handle(m)
		}
	})
	handleOwn := func(m *broker.Msg) {
		if jetstream.IsHeld(m) {
			handle(m)
		} else {
			handleRequest(m)
		}
	}
	for _, subject := range jetstream.Subjects() {
		_, _ = b.Handle(subject, handleOwn) // cannot fail: the subjects are valid
	}
}

// handle is the broker handler for the account's JetStream messages on a node with JetStream.
func (a *account) handle(m *broker.Msg) {
	t := jetstream.TargetOf(m)
	op, own := operations[t.Op]
	switch {
	case op.scope == system && a.isSystem(m):
		a.start(op, m)
	case (m.Hops == 0 || !a.unloaded()) && !a.tenant.Enabled():
		jetstream.RefuseDisabled(a.tenant, m)
	case t.Kind == jetstream.Malformed:
		a.r.o.Engine.Serve(a.tenant, m) // let the engine send the error response
	case op.scope == system:
		a.refuse(m, errSystemOnly)
	case own && (op.scope == anyNode || m.Hops&admitted != 0):
		a.start(op, m)
	case m.Hops&admitted != 0 && t.Kind != jetstream.Held:
		a.r.o.Engine.Serve(a.tenant, m)
	case m.Hops&(offered|admitted) != 0:
		m.Hops &^= offered | admitted
		a.offer(&t, m)
	default:
		a.route(&t, m)
	}
}

// isSystem reports whether a request comes from a user of the system account, and not through an
// import.
func (a *account) isSystem(m *broker.Msg) bool {
	return a.Name() == a.r.o.Broker.Settings().SystemAccount && m.Client.Account == a.Name()
}

// route sends a message towards its stream's leader, or queues it.
func (a *account) route(t *jetstream.Target, m *broker.Msg) {
	leader, exists := a.r.o.Cluster.Leader(a.Name(), t.Stream)
	if t.Kind == jetstream.DirectGet && leader == "" && a.toMirror(t, m) {
		return
	}
	if t.Kind != jetstream.Request && a.shared(m) {
		if !exists && a.r.home(a.Name(), t.Stream, m) == "" && (t.Kind == jetstream.Ack || m.Client.Account == a.Name()) {
			m.Decline() // this account lacks the stream, but an import delivers the message to another account too; leave the response to that account
			return
		}
		if t.Kind == jetstream.Ack {
			m = withoutStatus(m)
		}
	}
	waiting, waitingFlow := a.waiting(a.keyOf(t, m))
	switch {
	case leader == a.r.self:
		// A pull request, acknowledgement or flow-control reply may overtake the queued API
		// requests, because only those have to wait until a majority confirms the leadership.
		if isFlow(t.Kind) && !waitingFlow && a.serves(t.Stream) {
			a.offer(t, m)
			return
		}
	case waiting, m.Hops >= freeHops:
	case exists && a.toNode(leader, t.Kind, m):
		return
	case !exists && a.toCluster(a.r.home(a.Name(), t.Stream, m), m):
		return
	}
	if err := a.enqueue(t, m, isFlow(t.Kind)); err != nil {
		a.refuse(m, err)
	}
}

// serves reports whether a stream's consumers run on this node.
func (a *account) serves(stream string) bool {
	return a.tenant.Enabled() && a.r.leading(a.Name(), stream) != nil
}

// offer passes a pull request, acknowledgement or flow-control reply to its consumer. If the
// consumer does not exist here, the message is queued like an API request, because only a leader
// confirmed by a majority may report that.
func (a *account) offer(t *jetstream.Target, m *broker.Msg) {
	if t.Kind == jetstream.Pull {
		a.r.pulls.add(hop{node: a.r.self}, a.Account, m) // record that the pull request is now served on this node, so that it is not aborted when the previous leader dies
	}
	if a.r.o.Engine.Offer(a.tenant, t.Kind, m) {
		return
	}
	if err := a.enqueue(t, m, false); err != nil {
		a.refuse(m, err)
	}
}

// reroute queues a message again that the engine has returned because this node has just stopped
// leading its stream.
func (a *account) reroute(m *broker.Msg) bool {
	t, again := jetstream.TargetOf(m), *m
	again.Hops = m.Hops&^admitted + 1
	return again.Hops <= maxReroutes && a.enqueue(&t, &again, isFlow(t.Kind)) == nil
}

// isFlow reports whether a kind of message drives a consumer: pull requests, acknowledgements and
// flow-control replies. This package calls them flows. They are served without a majority
// confirming the leadership.
// Held publishes count as flows too.
func isFlow(k jetstream.Kind) bool {
	return k == jetstream.Pull || k == jetstream.Ack || k == jetstream.FlowReply || k == jetstream.Held
}

// shared reports whether an import delivers the message to another account as well.
func (a *account) shared(m *broker.Msg) bool {
	return m.Hops == 0 && len(m.Reply) > 0 && (m.Client.Account != a.Name() || a.Asks(string(m.Subject)))
}

// withoutStatus returns a version of m that never triggers a "no responders" status. Such a status
// could reach the client before the real reply from another account.
func withoutStatus(m *broker.Msg) *broker.Msg {
	view, client := *m, *m.Client
	view.Client, client.NoResponders = &client, false
	return &view
}

// leading returns a stream if this node serves it, or nil.
func (r *Router) leading(account, name string) *jetstream.Stream {
	if s, ok := r.o.Engine.StreamOf(account, name); ok && s.Leading() {
		return s
	}
	return nil
}

// toNode forwards a message to another node, and reports whether the message has been dealt with.
// It drops a pull request whose client has gone, because the other node would assume for a while
// that the client still listens.
func (a *account) toNode(node string, kind jetstream.Kind, m *broker.Msg) bool {
	if kind == jetstream.Pull && a.Abandoned(m.Reply) {
		return true
	}
	if node == "" || !a.r.o.Mesh.Direct(node, a.Name(), m) {
		return false
	}
	if kind == jetstream.Pull {
		a.r.pulls.add(hop{node: node}, a.Account, m)
	}
	return true
}

// toCluster forwards a message to another cluster, and reports whether it was sent.
func (a *account) toCluster(name string, m *broker.Msg) bool {
	if name == "" || a.r.o.Gateway == nil || !a.r.mayCross(a.Name(), m) || !a.r.o.Gateway.Direct(name, a.Name(), m) {
		return false
	}
	if jetstream.TargetOf(m).Kind == jetstream.Pull {
		a.r.pulls.add(hop{cluster: name}, a.Account, m)
	}
	return true
}

// relay is the broker handler on a node without JetStream. It forwards each message to a node with
// JetStream. It always picks the same node, so that the messages stay in order.
func (a *account) relay(m *broker.Msg) {
	t, next := jetstream.TargetOf(m), m
	if t.Kind == jetstream.Ack && a.shared(m) || t.Kind != jetstream.Held && a.Asks(string(m.Subject)) {
		next = withoutStatus(m)
	}
	for _, node := range a.r.o.Cluster.Members() {
		if a.toNode(node, t.Kind, next) {
			return
		}
	}
	if m.Hops > 0 || !a.toCluster(a.r.anyHome(a.Name(), t.Stream, m), next) {
		m.Decline()
	}
}

// refuse sends the client an error for its message, in the form that the client expects.
func (a *account) refuse(m *broker.Msg, why *api.Error) {
	switch t := jetstream.TargetOf(m); {
	case t.Kind == jetstream.Request && why == api.ErrStreamNotFound:
		a.r.o.Engine.RefuseAbsent(a.tenant, m, &t)
	case t.Kind == jetstream.Request:
		a.r.o.Engine.Respond(a.tenant, m, &t, nil, why)
	case t.Kind == jetstream.Held:
		a.refuseHeld(t.Stream, m)
	case t.Kind == jetstream.Pull && why == errNoLeader:
		pullAgain(a.Account, string(m.Reply))
	default:
		a.NoResponders(m)
	}
}

// pullAgain ends a pull request with the status that makes clients send a new one.
func pullAgain(acc *broker.Account, reply string) {
	if reply != "" {
		acc.Publish(reply, "", wire.AppendStatus(nil, 409, "Leadership Change"), nil)
	}
}
