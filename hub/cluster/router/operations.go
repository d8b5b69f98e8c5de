package router

import (
	"context"
	"errors"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
)

// scope defines where an operation runs, and which clients may request it.
type scope uint8

const (
	atLeader scope = iota // the operation runs on the stream's leader
	anyNode
	system // the operation runs on any node, and only the system account may request it
)

// operation describes a kind of JetStream API request that the router serves itself. The engine
// serves all other kinds.
type operation struct {
	scope scope
	serve func(*request, context.Context) (any, error)
}

var operations = map[string]operation{
	"INFO":                     {anyNode, (*request).accountInfo},
	"STREAM.NAMES":             {anyNode, (*request).streamNames},
	"STREAM.LIST":              {anyNode, (*request).streamList},
	"STREAM.CREATE":            {anyNode, (*request).streamCreate},
	"STREAM.RESTORE":           {anyNode, (*request).streamRestore},
	"STREAM.UPDATE":            {atLeader, (*request).streamUpdate},
	"STREAM.DELETE":            {anyNode, (*request).streamDelete},
	"STREAM.CANCEL_MOVE":       {anyNode, (*request).cancelMove},
	"STREAM.PEER.REMOVE":       {anyNode, (*request).peerRemove},
	"STREAM.PEER.EVACUATE":     {anyNode, (*request).peerRemove}, // same as PEER.REMOVE, which also keeps the replica until its replacement is ready
	"STREAM.LEADER.STEPDOWN":   {atLeader, (*request).streamStepDown},
	"CONSUMER.LEADER.STEPDOWN": {atLeader, (*request).consumerStepDown},
	"META.LEADER.STEPDOWN":     {system, (*request).metaStepDown},
	"SERVER.REMOVE":            {system, (*request).serverRemove},
	"SERVER.EVACUATE":          {system, (*request).serverEvacuate},
}

var (
	errSystemOnly = &api.Error{Code: 403, ErrCode: api.ErrBadRequest.ErrCode, Description: "bad request: only users of the system account may manage the cluster"}
	// errForwarded means that another node responds to the request.
	errForwarded = errors.New("the request went to another node")
)

// request holds the state of one API request that the router is serving itself.
type request struct {
	*Router
	jetstream.Target
	acc *account
	msg *broker.Msg
}

// start runs an operation on a goroutine of its own.
func (a *account) start(op operation, m *broker.Msg) {
	size := goroutineCost + cost(m)
	if !a.reserve(size) {
		a.refuse(m, api.ErrStreamTooManyRequests)
		return
	}
	m = m.Clone()
	r := &request{Router: a.r, Target: jetstream.TargetOf(m), acc: a, msg: m}
	if !a.r.life.Go(func() {
		defer a.release(size)
		r.run(op)
	}) {
		a.release(size)
		a.refuse(m, api.ErrClusterNotAvail)
	}
}

// reserve counts size bytes against the account's limit for queued and running requests. It reports
// false if that limit is already reached.
func (a *account) reserve(size int) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.bytes >= accountBudget {
		return false
	}
	a.bytes += size
	return true
}

func (a *account) release(size int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.bytes -= size
}

func (r *request) run(op operation) {
	ctx, cancel := context.WithTimeout(r.life.Context(), changeWait)
	defer cancel()
	doc, err := r.serve(ctx, op)
	if errors.Is(err, errForwarded) {
		return
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		err = api.ErrClusterNotAvail
	}
	r.o.Engine.Respond(r.acc.tenant, r.msg, &r.Target, doc, err)
}

// serve runs an operation once the node knows the account and the other clusters' streams.
func (r *request) serve(ctx context.Context, op operation) (any, error) {
	if op.scope == anyNode {
		if err := r.acc.awaitEnabled(ctx); err != nil {
			return nil, err
		}
		if err := r.awaitCatalogs(ctx, r.acc.Name(), r.Stream); err != nil {
			return nil, err
		}
	}
	return op.serve(r, ctx)
}

// sync waits until this node has caught up with the meta group. Requests that change something also
// call it first. If there is no majority, they then fail while the client still waits, instead of
// taking effect much later.
func (r *Router) sync(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	return r.o.Cluster.Sync(ctx)
}

// here returns nil if this cluster should serve a request that names a stream, after catching up
// with the meta group. If the stream belongs to another cluster, it forwards the request there
// instead.
func (r *request) here(ctx context.Context) error {
	switch home := r.Home(r.acc.Name(), r.Stream); {
	case home == "":
		return r.sync(ctx)
	case r.acc.toCluster(home, r.msg):
		return errForwarded
	}
	return api.ErrStreamOffline
}

// led returns the request's stream if this node still leads it. Otherwise it reroutes the request
// to the next leader.
func (r *request) led() (*jetstream.Stream, error) {
	if s := r.leading(r.acc.Name(), r.Stream); s != nil {
		return s, nil
	}
	if r.acc.reroute(r.msg) {
		return nil, errForwarded
	}
	return nil, api.ErrClusterNotAvail
}

// success returns the response of an operation that reports only whether it has succeeded.
func success(err error) (any, error) { return &api.SuccessResponse{Success: true}, err }
