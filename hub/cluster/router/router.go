// Package router makes every node of a cluster serve the JetStream API alike. It receives the
// clients' requests, pulls, acknowledgements and flow control, and decides which node serves them:
//
//	create, delete, lists, account info    any node, through the meta group
//	all else that names a stream           the stream's leader, which responds to the client directly
//	a stream of another cluster            that cluster, through a gateway
//	anything, on a node without JetStream  a node that has JetStream
//
// A handler never waits for another node. A message that cannot be served or forwarded at once
// joins its stream's queue, which keeps the order and is bounded in size and time. The leader
// serves a request only after a majority has confirmed its leadership, so reads are linearizable. A
// node responds "stream not found" only after it has caught up with the meta group.
package router

import (
	"context"
	"sync"
	"time"

	"petiole/hub/cluster"
	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/mover"
	"petiole/hub/cluster/routes"
	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

const (
	// leaderTimeout is how long a message waits for a leader. Clients time out after 5 s by
	// default, and should get the error before that.
	leaderTimeout = 4 * time.Second
	// surveyWait is how long a response waits for the data that it needs from other nodes.
	surveyWait = 2 * time.Second
	// changeWait is the timeout of a request that changes streams or nodes, counted from when the
	// cluster has begun the change.
	changeWait = 30 * time.Second
	// drainWait is how long a stopping node waits for its queued messages to be served or
	// forwarded.
	drainWait = time.Second
	// retryPause is the delay between attempts to reach a leader.
	retryPause = 20 * time.Millisecond
)

// Options configure a router.
type Options struct {
	Broker  *broker.Server
	Mesh    *routes.Mesh
	Cluster *cluster.Node
	Engine  *jetstream.Engine // nil on a node without JetStream
	Gateway *gateway.Gateway  // nil without gateways
	Name    string            // the cluster's name
	// Find, if set, loads an account that no client of this node has used. It may block.
	Find func(account string)
	// Planned, if set, returns the streams that edges are to fill or import.
	Planned func() map[accounts.StreamID]bool
	// RecordEvent, if set, counts an event for the check.
	RecordEvent func(health.Condition)
}

// Router routes the JetStream messages of one node.
type Router struct {
	mirrors  mirrorIndex
	o        Options
	self     string // this node's name
	life     *lifecycle.Group
	accounts sync.Map // maps each *broker.Account to its *account
	pulls    pulls
	catalog  *catalog     // nil without gateways
	mover    *mover.Mover // likewise
	holds    holds
}

// New takes over the JetStream subjects in all accounts. Call it before the broker, the mesh and
// the gateway start.
func New(o Options) *Router {
	r := &Router{o: o, self: o.Mesh.Name(), life: lifecycle.New(nil)}
	if o.Engine != nil {
		o.Engine.Join(engineCluster{o.Cluster, r})
		o.Mesh.Serve(serviceLed, service(r.describeLed))
		o.Mesh.Serve(serviceDescribe, service(r.describeForGateway))
		o.Mesh.Serve(serviceTagged, service(r.countTagged))
		o.Mesh.Serve(serviceUsage, service(r.localUsage))
		o.Mesh.Serve(serviceCatalog, service(r.listCatalog))
	}
	o.Mesh.Watch(func(p routes.Peer, up bool) {
		if !up {
			r.pulls.abort(hop{node: p.Name})
		}
	})
	if o.Gateway != nil {
		o.Gateway.OnGone(func(name string) { r.pulls.abort(hop{cluster: name}) })
		o.Gateway.Serve(serviceTagged, service(r.countTagged))
		o.Gateway.Serve(serviceDescribe, service(r.describeForGateway))
	}
	o.Broker.EachAccount(r.registerAccount)
	if o.Gateway != nil {
		r.startCatalog() // its holds need the accounts
	}
	return r
}

// Start begins the work that needs the account resolver or the network.
func (r *Router) Start() {
	if r.o.Engine != nil && r.o.Find != nil {
		r.life.Go(r.loadOwners)
	}
	if r.o.Gateway != nil {
		r.life.Go(r.waitForClusters)
	}
}

// Drain is called after this node has handed over its leaderships. It gives the messages that
// arrived meanwhile time to reach the new leaders. It returns once no more messages arrive from
// other nodes, or after drainWait.
func (r *Router) Drain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, drainWait)
	defer cancel()
	// Wait for two round trips to the other nodes in which no message arrives. One is not enough,
	// because during the first, other nodes may only just learn that this node no longer leads.
	for quiet := 0; quiet < 2 && r.o.Mesh.Settle(ctx) == nil; {
		quiet++
		if r.queued() {
			quiet = 0
			if !pause(ctx) {
				return
			}
		}
	}
}

// queued reports whether any message waits for a leader.
func (r *Router) queued() (found bool) {
	r.accounts.Range(func(_, v any) bool {
		a := v.(*account)
		a.mu.Lock()
		defer a.mu.Unlock()
		found = len(a.queues) > 0
		return !found
	})
	return found
}

// Stop refuses the waiting messages and all later ones.
func (r *Router) Stop() {
	r.life.BeginClose()
	r.life.Cancel()
	r.life.Seal()
}

// Wait waits for the router's goroutines after Stop.
func (r *Router) Wait() { r.life.Wait() }

// pause waits for retryPause. It reports false if ctx has ended.
func pause(ctx context.Context) bool { return retry.Sleep(ctx, retryPause) }
