package router

import (
	"context"

	"petiole/hub/cluster/meta"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/requests"
	"petiole/internal/nats/access/accounts"
)

func (r *request) streamCreate(ctx context.Context) (any, error) {
	asked, err := requests.CreateStream(r.Stream, r.msg.Data, r.o.Cluster.State().Configs(r.acc.Name()))
	if err != nil {
		return nil, err
	}
	cfg, refused := requests.NormalizeClustered(asked)
	if refused != nil {
		return nil, refused
	}
	if err := requests.CheckCreate(cfg); err != nil {
		return nil, err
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
	created, err := r.o.Cluster.CreateStream(ctx, r.acc.Name(), cfg)
	if err != nil {
		return nil, err
	}
	if created {
		r.o.Engine.WarnWithoutEffect(r.acc.Name(), cfg)
		r.acc.tenant.StreamAction(api.StreamCreatedSubject, r.Stream, api.ActionCreated)
	}
	info, err := r.changed(ctx)
	return &api.StreamCreateResponse{StreamInfo: info, DidCreate: created}, err
}

func (r *request) streamUpdate(ctx context.Context) (any, error) {
	req, err := requests.UpdateStream(r.Stream, r.msg.Data)
	if err != nil {
		return nil, err
	}
	find := r.o.Cluster.State().Configs(r.acc.Name())
	if refused := requests.CheckPedantic(&req.StreamConfig, find); req.Pedantic && refused != nil {
		return nil, refused
	}
	if s := r.o.Cluster.State().Stream(r.acc.Name(), r.Stream); s != nil && r.keepsReplicas(s, &req.StreamConfig) {
		req.Replicas = s.Config.Replicas
	}
	cfg, refused := requests.NormalizeClustered(requests.KeepMetadata(find(r.Stream), &req.StreamConfig))
	if refused != nil {
		return nil, refused
	}
	s, err := r.led()
	if err != nil {
		return nil, err
	}
	if err := s.CheckConfig(cfg); err != nil {
		return nil, err
	}
	if err := r.sync(ctx); err != nil {
		return nil, err
	}
	if err := r.checkRemoteSubjects(cfg); err != nil {
		return nil, err
	}
	listed := r.o.Cluster.State().Stream(r.acc.Name(), r.Stream)
	switch to, err := r.destination(ctx, listed, cfg); {
	case err != nil:
		return nil, err
	case to != "":
		return r.streamMove(ctx, s, listed, cfg, to)
	}
	if err := r.o.Cluster.UpdateStream(ctx, r.acc.Name(), cfg); err != nil {
		return nil, r.explainPlacement(err, cfg.Placement)
	}
	r.o.Engine.WarnWithoutEffect(r.acc.Name(), cfg)
	r.acc.tenant.StreamAction(api.StreamUpdatedSubject, r.Stream, api.ActionModified)
	info, err := r.changed(ctx)
	return &api.StreamCreateResponse{StreamInfo: info}, err
}

// keepsReplicas reports whether an update leaves the number of replicas alone. Programs update their streams at each start,
// and some libraries send 1 if the program names no number. So only [api.MetaGrow] takes a stream that edges need to one replica.
func (r *request) keepsReplicas(s *meta.Stream, update *api.StreamConfig) bool {
	if update.Replicas > 1 || update.Replicas == 1 && update.Metadata[api.MetaGrow] == "false" {
		return false
	}
	st := r.leading(s.Account, r.Stream)
	needed := st != nil && st.Ingests() || r.o.Planned != nil && r.o.Planned()[accounts.StreamID{Account: s.Account, Name: r.Stream}]
	return needed || s.Grows && update.Replicas == 0
}

// changed announces a new or updated stream to the other clusters, and returns its info.
func (r *request) changed(ctx context.Context) (*api.StreamInfo, error) {
	r.SettleGateways(ctx)
	found := r.describe(ctx, &query{Account: r.acc.Name(), Streams: []string{r.Stream}, Wait: leaderTimeout})
	if info := found[r.Stream].Info; info != nil {
		return info, nil
	}
	return nil, api.ErrClusterNotAvail
}

func (r *request) streamDelete(ctx context.Context) (any, error) {
	if err := requests.CheckEmpty(r.msg.Data); err != nil {
		return nil, err
	}
	if err := r.here(ctx); err != nil {
		return nil, err
	}
	if refused := r.checkOpenOrders(ctx); refused != nil {
		return nil, refused
	}
	return success(engineCluster{r.o.Cluster, r.Router}.DeleteStream(ctx, r.acc.Name(), r.Stream))
}

// checkOpenOrders refuses the deletion of a stream whose leader has open orders. A stream that finds no leader may be
// deleted, because its replicas may be lost.
func (r *request) checkOpenOrders(ctx context.Context) *api.Error {
	listed := r.o.Cluster.State().Stream(r.acc.Name(), r.Stream)
	if listed == nil || !listed.Config.IsOrders() {
		return nil
	}
	found := r.describe(ctx, &query{Account: r.acc.Name(), Streams: []string{r.Stream}, Wait: leaderTimeout})
	info := found[r.Stream].Info
	if info == nil {
		return nil
	}
	return listed.Config.CheckOrdersDelete(info.State.Msgs)
}
