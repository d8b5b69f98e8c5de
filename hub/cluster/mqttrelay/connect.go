package mqttrelay

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/mqttsession"
)

// moveWithin is how long a connection may be without the queue's leader. It is less than the time for
// which a new leader keeps the stored wills of connections that it does not know yet.
const moveWithin = 10 * time.Second

// Connect implements [mqttsession.Service]. When the queue's leader changes, a connection with a
// persistent session is ended, and its client resumes. Any other connection stays open.
func (r *Relay) Connect(ctx context.Context, account string, req *mqttsession.Connect, client mqttsession.Client) (mqttsession.Conn, *mqttsession.State, error) {
	if err := r.prepare(ctx, account); err != nil {
		return nil, nil, unavailable(err)
	}
	reg, err := r.register(ctx, account, req, client)
	if err != nil {
		return nil, nil, unavailable(err)
	}
	if reg.state.Persistent {
		context.AfterFunc(reg.lost, func() { client.Ended(context.Cause(reg.lost)) })
		return reg.conn, reg.state, nil
	}
	c := &transient{Conn: reg.conn, r: r, account: account, req: *req, client: client}
	c.hold(reg)
	return c, reg.state, nil
}

// prepare creates the account's streams.
func (r *Relay) prepare(ctx context.Context, account string) error {
	if !r.synced.Load() {
		if err := r.o.Cluster.Sync(ctx); err != nil {
			return err
		}
		r.synced.Store(true)
	}
	if err := r.create(ctx, account, api.MQTTQueue); err != nil {
		return err
	}
	return r.create(ctx, account, api.MQTTRetained)
}

// registration is a connection as one leader knows it. It stands between that leader and the client.
type registration struct {
	mqttsession.Client
	node  string
	conn  mqttsession.Conn
	state *mqttsession.State
	lost  context.Context // ends when the leader is lost
	lose  context.CancelCauseFunc
}

// Ended implements [mqttsession.Client].
func (g *registration) Ended(cause error) {
	if errors.Is(cause, mqttsession.ErrUnavailable) {
		g.lose(cause)
	} else {
		g.Client.Ended(cause)
	}
}

// register passes a CONNECT to the queue's leader.
func (r *Relay) register(ctx context.Context, account string, req *mqttsession.Connect, client mqttsession.Client) (g *registration, err error) {
	err = r.atLeader(ctx, account, api.MQTTQueue, func(node string) (err error) {
		g = &registration{Client: client, node: node}
		g.lost, g.lose = context.WithCancelCause(context.Background())
		if node != r.o.Mesh.Name() {
			g.conn, g.state, err = r.link(node, account, api.MQTTQueue).connect(ctx, account, req, g)
			return err
		}
		local, err := r.local(account, api.MQTTQueue)
		if err == nil {
			g.conn, g.state, err = local.Connect(ctx, account, req, g)
		}
		return err
	})
	return g, err
}

// transient is a connection without a persistent session. The leader has only its client ID and its
// will, so it can register both with the next leader.
type transient struct {
	mqttsession.Conn // the first registration's; only Close is of use
	r                *Relay
	account          string
	req              mqttsession.Connect
	client           mqttsession.Client

	mu      sync.Mutex
	current *registration
	closed  *mqttsession.Close
}

// hold makes g the connection's registration.
func (c *transient) hold(g *registration) {
	c.mu.Lock()
	c.current = g
	closed := c.closed
	c.mu.Unlock()
	context.AfterFunc(g.lost, func() {
		if !c.r.spawn(func() { c.move(g) }) {
			c.client.Ended(mqttsession.ErrUnavailable)
		}
	})
	if closed != nil {
		g.conn.Close(*closed)
	}
}

// Close implements [mqttsession.Conn]. If the leader is lost before it learns of the close, its successor
// does.
func (c *transient) Close(how mqttsession.Close) {
	c.mu.Lock()
	c.closed = &how
	g := c.current
	c.mu.Unlock()
	g.conn.Close(how)
}

// move registers the connection with the successor of a lost leader, or else ends it. Only a leader
// knows whether the client has connected elsewhere. So the will of a connection that has ended still
// waits for one.
func (c *transient) move(old *registration) {
	old.conn.Close(mqttsession.Close{})
	ctx, cancel := context.WithTimeout(c.r.ctx, moveWithin)
	defer cancel()
	done, err := c.findLeader(ctx, old, 4*retryPause)
	if err != nil {
		c.client.Ended(err)
	}
	if !done && c.request().Will != nil {
		_, _ = c.findLeader(c.r.ctx, old, 20*retryPause) // the connection's Close reaches the leader through hold
	}
}

// findLeader tries to register the connection until ctx ends. done is false if no leader has decided
// about it by then.
func (c *transient) findLeader(ctx context.Context, old *registration, pause time.Duration) (done bool, err error) {
	cause := context.Cause(old.lost)
	var doubt time.Time // since when the lost leader still seems to lead
	survived := false   // it was up again after the link had ended, so it may have published the will
	isBack := func() bool { return errors.Is(cause, errLinkLost) && slices.Contains(c.r.o.Mesh.PeerNames(), old.node) }
	for ; ; survived = survived || isBack() {
		switch node, exists := c.r.o.Cluster.Leader(c.account, api.MQTTQueue); {
		case !exists && c.r.o.Cluster.Sync(ctx) == nil && c.r.o.Cluster.State().Stream(c.account, api.MQTTQueue) == nil:
			if will := c.request().Will; will != nil { // the queue is deleted, so no leader can publish it
				c.r.serving.Load().PublishWill(c.r.ctx, c.account, will)
			}
			return true, cause
		case node == old.node && errors.Is(cause, errLinkLost):
			// A leader that has only lost its connection to this node has published the will. The client
			// must then connect again, to announce itself.
			doubt = cmp.Or(doubt, time.Now())
			if time.Since(doubt) >= moveWithin || !retry.Sleep(ctx, pause) { // it may be a dead leader
				return true, cause
			}
			continue
		case node != "":
			next, err := c.register(ctx)
			if err == nil {
				c.hold(next)
				if next.state.Late || c.req.Will != nil && (survived || isBack()) {
					return true, cause
				}
			}
			if !errors.Is(err, mqttsession.ErrUnavailable) {
				return true, err
			}
		}
		if !retry.Sleep(ctx, pause) {
			return false, cause
		}
	}
}

func (c *transient) register(ctx context.Context) (*registration, error) {
	ctx, cancel := context.WithTimeout(ctx, callWait)
	defer cancel()
	next, err := c.r.register(ctx, c.account, c.request(), c.client)
	return next, unavailable(err)
}

// request returns what the next leader must know.
func (c *transient) request() *mqttsession.Connect {
	c.mu.Lock()
	defer c.mu.Unlock()
	req := c.req
	req.Again = true
	if c.closed != nil && c.closed.DropWill {
		req.Will = nil
	}
	return &req
}
