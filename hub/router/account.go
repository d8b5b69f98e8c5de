package router

import (
	"sync"
	"sync/atomic"

	"petiole/internal/broker"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/wire"
)

const (
	// admitted is a flag in a message's hop count. It marks a queued request that is passed to the
	// broker's handler again, after a majority has confirmed the leadership. That second pass is
	// needed because only a handler may call the engine. A hop count from another node never has
	// this bit.
	admitted = 0x80
	// offered is a flag like admitted, but for a queued pull, acknowledgement or flow-control
	// reply. Those need no confirmed leadership.
	offered = 0x40
	// freeHops is how many times a message is forwarded without delay. That suffices for a gateway
	// with a node without JetStream on each side. More hops mean that nodes disagree about the
	// leader.
	freeHops = 4
	// maxReroutes bounds the hops of a message that engines return because they no longer lead.
	maxReroutes = freeHops + 6
)

// account routes the messages of one account.
type account struct {
	*broker.Account
	r          *Router
	tenant     *tenant.Account // nil on a node without JetStream
	publishers sync.Pool       // of *broker.Publisher
	lists      chan struct{}   // a semaphore for the running stream list requests
	loading    atomic.Bool     // a lookup of the account is running

	mu     sync.Mutex          // guards the fields below, and those of the queues
	queues map[queueKey]*queue // a queue exists only while messages wait in it
	bytes  int                 // bytes held by queues and running operations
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
	handleOwn := broker.Requests(func(m *broker.Msg) {
		if jetstream.ForeignAck(m, domain) {
			m.Decline()
		} else {
			handle(m)
		}
	})
	for _, subject := range jetstream.Subjects() {
		_, _ = b.Handle(subject, handleOwn) // cannot fail: the subjects are valid
	}
}

// handle is the handler on a node with JetStream.
func (a *account) handle(m *broker.Msg) {
	t := jetstream.TargetOf(m)
	op, own := operations[t.Op]
	switch {
	case op.scope == system && a.isSystem(m):
		a.start(op, m)
	case (m.Hops == 0 || !a.unloaded()) && !a.tenant.Enabled():
		jetstream.RefuseDisabled(a.tenant, m)
	case t.Kind == jetstream.Malformed:
		a.r.o.Engine.Serve(a.tenant, m) // the engine responds with the error
	case op.scope == system:
		a.refuse(m, errSystemOnly)
	case own && (op.scope == anyNode || m.Hops&admitted != 0):
		a.start(op, m)
	case m.Hops&admitted != 0:
		a.r.o.Engine.Serve(a.tenant, m)
	case m.Hops&offered != 0:
		m.Hops &^= offered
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
			m.Decline() // an import delivers the message to another account too, and the stream must be there, so leave the response to that account
			return
		}
		if t.Kind == jetstream.Ack {
			m = withoutStatus(m)
		}
	}
	waiting, waitingFlow := a.waiting(a.keyOf(t, m))
	switch {
	case leader == a.r.self:
		// A pull, acknowledgement or flow-control reply may overtake queued requests, which wait
		// for a majority.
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

// offer passes a pull, acknowledgement or flow-control reply to its consumer. Only a leader
// confirmed by a majority may report that the consumer does not exist, so in that case the message
// is queued like a request.
func (a *account) offer(t *jetstream.Target, m *broker.Msg) {
	if t.Kind == jetstream.Pull {
		a.r.pulls.add(hop{node: a.r.self}, a.Account, m) // record that the pull is now served here, so that it is not aborted when the previous leader dies
	}
	if a.r.o.Engine.Offer(a.tenant, t.Kind, m) {
		return
	}
	if err := a.enqueue(t, m, false); err != nil {
		a.refuse(m, err)
	}
}

// reroute requeues a message whose stream has just lost its leader.
func (a *account) reroute(m *broker.Msg) bool {
	t, again := jetstream.TargetOf(m), *m
	again.Hops = m.Hops&^admitted + 1
	return again.Hops <= maxReroutes && a.enqueue(&t, &again, isFlow(t.Kind)) == nil
}

// isFlow reports whether messages of a kind are flows: pulls, acknowledgements and flow-control
// replies, which drive a consumer. They need no confirmed leader.
func isFlow(k jetstream.Kind) bool {
	return k == jetstream.Pull || k == jetstream.Ack || k == jetstream.FlowReply
}

// shared reports whether an import delivers the message to another account as well.
func (a *account) shared(m *broker.Msg) bool {
	return m.Hops == 0 && len(m.Reply) > 0 && (m.Client.Account != a.Name() || a.Asks(string(m.Subject)))
}

// withoutStatus returns a view of m that triggers no "no responders" status, which could overtake
// another account's reply.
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

// toNode forwards a message to another node, and reports whether the message is handled. It drops a
// pull whose client has gone, because the other node would assume for a while that the client still
// listens.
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
	if name == "" || a.r.o.Gateway == nil || broker.CrossedGateway(m.Reply) || !a.r.o.Gateway.Direct(name, a.Name(), m) {
		return false
	}
	if jetstream.TargetOf(m).Kind == jetstream.Pull {
		a.r.pulls.add(hop{cluster: name}, a.Account, m)
	}
	return true
}

// relay is the handler on a node without JetStream. It forwards each message to a node with
// JetStream, always the same one, to keep the order.
func (a *account) relay(m *broker.Msg) {
	t, next := jetstream.TargetOf(m), m
	if t.Kind == jetstream.Ack && a.shared(m) || a.Asks(string(m.Subject)) {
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
