package router

import (
	"cmp"
	"context"
	"slices"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/requests"
)

func (r *request) streamStepDown(ctx context.Context) (any, error) {
	var req api.StepDownRequest
	if err := requests.DecodeOptions(r.msg.Data, &req); err != nil {
		return nil, err
	}
	err := r.o.Cluster.StepDown(ctx, r.acc.Name(), r.Stream, req.Placement)
	if err == nil {
		r.SettleGateways(ctx)
	}
	return success(err)
}

// consumerStepDown moves the leadership of the consumer's stream, because a stream's leader leads
// all its consumers too.
func (r *request) consumerStepDown(ctx context.Context) (any, error) {
	s, err := r.led()
	if err != nil {
		return nil, err
	}
	consumers := s.ConsumerInfos()
	if !slices.ContainsFunc(consumers, func(c *api.ConsumerInfo) bool { return c.Name == r.Args[1] }) {
		return nil, api.ErrConsumerNotFound
	}
	if len(consumers) > 1 && r.spreads() {
		return success(nil)
	}
	return r.streamStepDown(ctx)
}

// spreads reports whether a consumer's step-down request comes from a balancing tool: its placement
// names both the stream's cluster and a node that has a replica. Such tools send this request for
// each consumer in turn. Obeying it would move all consumers every time, and interrupt the stream
// for nothing.
func (r *request) spreads() bool {
	var req api.StepDownRequest
	if requests.DecodeOptions(r.msg.Data, &req) != nil || req.Placement == nil {
		return false
	}
	p, info := req.Placement, r.o.Cluster.Info(r.acc.Name(), r.Stream)
	return info != nil && p.Cluster == info.Name &&
		(p.Preferred == info.Leader || slices.ContainsFunc(info.Replicas, func(peer *api.PeerInfo) bool { return peer.Name == p.Preferred }))
}

func (r *request) peerRemove(ctx context.Context) (any, error) {
	var req api.PeerRemoveRequest
	if err := requests.Decode(r.msg.Data, &req); err != nil {
		return nil, err
	}
	if req.Peer == "" {
		return nil, api.ErrBadRequest
	}
	if err := r.here(ctx); err != nil {
		return nil, err
	}
	return success(r.o.Cluster.RemovePeer(ctx, r.acc.Name(), r.Stream, req.Peer))
}

func (r *request) metaStepDown(ctx context.Context) (any, error) {
	var req api.StepDownRequest
	if err := requests.DecodeOptions(r.msg.Data, &req); err != nil {
		return nil, err
	}
	if err := r.sync(ctx); err != nil {
		return nil, err
	}
	return success(r.o.Cluster.MetaStepDown(ctx, req.Placement))
}

func (r *request) serverRemove(ctx context.Context) (any, error) {
	node, err := r.server(ctx)
	if err != nil {
		return nil, err
	}
	return success(r.o.Cluster.RemoveNode(ctx, node))
}

func (r *request) serverEvacuate(ctx context.Context) (any, error) {
	node, err := r.server(ctx)
	if err != nil {
		return nil, err
	}
	return success(r.o.Cluster.Drain(ctx, node, true))
}

// server returns the name or identity of the node that the request concerns, after catching up with
// the meta group.
func (r *request) server(ctx context.Context) (string, error) {
	var req api.ServerRequest
	if err := requests.Decode(r.msg.Data, &req); err != nil {
		return "", err
	}
	node := cmp.Or(req.ID, req.Name)
	if node == "" {
		return "", api.ErrBadRequest
	}
	return node, r.sync(ctx)
}
