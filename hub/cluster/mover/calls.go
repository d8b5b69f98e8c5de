package mover

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"

	"petiole/hub/cluster"
	"petiole/hub/cluster/meta"
	"petiole/internal/jetstream/api"
)

const (
	callService = "move.call" // a request and a response in JSON, from a node of any cluster
	copyService = "move.copy" // a [multiraft.CopyConn]
)

// op names a call. Each may be repeated, or arrive late.
type op string

// Calls of a cluster, which any of its nodes serves.
const (
	opOffer   op = "offer"
	opArrive  op = "arrive"
	opTake    op = "take"
	opDrop    op = "drop"
	opSpread  op = "spread"
	opCatalog op = "catalog"
	opSync    op = "sync"
)

// Calls of one node.
const (
	opCopy    op = "copy"
	opReaders op = "readers"
	opServing op = "serving"
	opCancel  op = "cancel"
	opLearn   op = "learn"
)

type request struct {
	Op op
	meta.MoveID
	Cluster string       `json:",omitempty"` // the source; for opSpread and opLearn the stream's new home
	Stream  *meta.Stream `json:",omitempty"`
	Readers []Reader     `json:",omitempty"`
	Index   uint64       `json:",omitempty"`
}

type response struct {
	// Refusal is final. A call that fails in any other way may be repeated.
	Refusal *api.Error `json:",omitempty"`

	Offer   offer             `json:",omitzero"`
	Targets []api.DesiredPeer `json:",omitempty"`
	Copy    *cluster.Copy     `json:",omitempty"`
	Index   uint64            `json:",omitempty"`
	// Differs means that the target has the stream, but perhaps not with the source's messages.
	Differs bool `json:",omitempty"`
}

func (m *Mover) serve(ctx context.Context, _ string, body []byte) ([]byte, error) {
	var req request
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, err
	}
	res, err := m.dispatch(ctx, &req)
	res.Refusal = refusalIn(err)
	if err != nil && res.Refusal == nil {
		return nil, err
	}
	return json.Marshal(res)
}

func (m *Mover) dispatch(ctx context.Context, req *request) (res response, err error) {
	switch members := m.o.Cluster.Members(); {
	case req.Op == opSpread:
		err = m.spread(ctx, req)
	case req.Op == opLearn:
		_, err = m.askCluster(ctx, req.Cluster, request{Op: opCatalog})
	case req.Op == opCatalog:
		err = m.refreshCatalog(ctx)
	case !m.stores() && len(members) == 0 && req.Op == opOffer:
		res.Offer.Obstacle = "has no node with JetStream; start one"
	case !m.stores():
		return m.askNode(ctx, cmp.Or(members...), *req)
	default:
		return m.dispatchStored(ctx, req)
	}
	return res, err
}

// dispatchStored serves the calls that need JetStream.
func (m *Mover) dispatchStored(ctx context.Context, req *request) (res response, err error) {
	switch req.Op {
	case opOffer:
		res.Offer, err = m.offer(ctx, req)
	case opArrive:
		res.Targets, err = m.arrive(ctx, req)
	case opTake:
		res.Differs, err = m.take(ctx, req)
	case opDrop:
		res.Differs, err = m.o.Cluster.StepMove(ctx, meta.MoveStep{Op: meta.MoveDrop, MoveID: req.MoveID, Cluster: req.Cluster})
	case opSync:
		err = m.o.Cluster.Sync(ctx)
		res.Index = m.o.Cluster.State().Index
	case opCopy:
		res.Copy = m.o.Cluster.CopyOf(req.StreamID)
	case opReaders:
		err = m.checkReaders(ctx, req)
	case opServing:
		err = m.o.Cluster.AwaitServing(ctx, req.StreamID)
	case opCancel:
		err = m.cancelAtLeader(ctx, req.MoveID)
	default:
		err = refuse("node %s does not know the call %q; upgrade it", m.self, req.Op)
	}
	return res, err
}

func (m *Mover) askNode(ctx context.Context, node string, req request) (response, error) {
	return ask(ctx, m.o.Mesh.Call, node, &req)
}

func (m *Mover) askCluster(ctx context.Context, name string, req request) (response, error) {
	return ask(ctx, m.o.Gateway.Call, name, &req)
}

func ask(ctx context.Context, call func(ctx context.Context, to, service string, req []byte) ([]byte, error), to string, req *request) (res response, _ error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	body, err := json.Marshal(req)
	if err == nil {
		body, err = call(ctx, to, callService, body)
	}
	if err == nil {
		err = json.Unmarshal(body, &res)
	}
	if err == nil && res.Refusal != nil {
		err = res.Refusal
	}
	return res, err
}

// askAll makes a call of several nodes or clusters at once. It returns their responses in order, and the first error.
func askAll(ctx context.Context, call func(context.Context, string, request) (response, error), names []string, req request) ([]response, error) {
	list, errs := make([]response, len(names)), make([]error, len(names))
	var wg sync.WaitGroup
	for i, name := range names {
		wg.Go(func() { list[i], errs[i] = call(ctx, name, req) })
	}
	wg.Wait()
	return list, cmp.Or(errs...)
}

func refuse(format string, args ...any) *api.Error {
	return api.ErrRaftGeneral.With("err", fmt.Sprintf(format, args...))
}

// refusalIn returns err as an API error if a repeat would not help, and otherwise nil.
func refusalIn(err error) *api.Error {
	if e, ok := errors.AsType[*api.Error](err); ok && !errors.Is(e, api.ErrClusterNotAvail) {
		return e
	}
	return nil
}
