package router

import (
	"context"
	"time"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/requests"
)

// replicateWait is how long the response to a restore waits for the stream's replicas. The nats
// tool waits for an hour.
const replicateWait = 55 * time.Minute

// streamRestore loads a backup on one node, as an unreplicated stream that the cluster then adopts.
// So no Raft group exists until the stream is whole, and no change of leaders can interrupt it.
func (r *request) streamRestore(ctx context.Context) (any, error) {
	asked, size, err := r.o.Engine.RestoreRequest(r.Stream, r.msg.Data)
	if err != nil {
		return nil, err
	}
	cfg, refused := requests.NormalizeClustered(asked)
	if refused != nil {
		return nil, refused
	}
	if r.Home(r.acc.Name(), r.Stream) != "" {
		return nil, api.ErrStreamNameExistRestoreFailed
	}
	if err := r.place(ctx, cfg); err != nil {
		return nil, err
	}
	if err := r.sync(ctx); err != nil {
		return nil, err
	}
	if err := r.checkRemoteSubjects(cfg); err != nil {
		return nil, err
	}
	switch node, err := r.o.Cluster.PlaceRestore(r.acc.Name(), cfg); {
	case err != nil:
		return nil, err
	case node == r.self:
	case r.msg.Hops < freeHops && r.acc.toNode(node, jetstream.Request, r.msg):
		return nil, errForwarded
	default:
		return nil, api.ErrClusterNotAvail
	}
	doc, err := r.o.Engine.BeginRestore(r.acc.tenant, r.msg, cfg, size, r.adopt)
	if err == nil { // the client's node must know the subject for the chunks before the client does
		ctx, cancel := context.WithTimeout(ctx, surveyWait)
		defer cancel()
		_ = r.o.Mesh.Settle(ctx) // a node that does not respond has no client that could send them
		r.SettleGateways(ctx)
	}
	return doc, err
}

// adopt implements [jetstream.Adopter].
func (r *request) adopt(ctx context.Context, s *jetstream.Stream) (*api.StreamInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, replicateWait)
	defer cancel()
	if err := r.o.Cluster.AdoptRestored(ctx, s); err != nil {
		return nil, err
	}
	return r.changed(ctx)
}
