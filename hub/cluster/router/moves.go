package router

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/mover"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// SetMover lets edits move streams to other clusters. Call it before the broker starts.
func (r *Router) SetMover(m *mover.Mover) { r.mover = m }

// LoadAccount waits until this node has loaded an account, and fails if it has no JetStream.
func (r *Router) LoadAccount(ctx context.Context, account string) error {
	return r.account(account).awaitEnabled(ctx)
}

// destination returns the other cluster to which an edit moves a stream, or "". listed may be nil.
func (r *Router) destination(ctx context.Context, listed *meta.Stream, cfg *api.StreamConfig) (string, error) {
	switch p := cfg.Placement; {
	case r.mover == nil || listed == nil || p == nil || p.Cluster == r.o.Name || reflect.DeepEqual(p, listed.Config.Placement):
		return "", nil
	case p.Cluster != "":
		return p.Cluster, nil
	default:
		return r.clusterWithTags(ctx, p.Tags, cfg.Replicas)
	}
}

// streamMove serves an edit that moves the stream s, which this node leads, to another cluster.
func (r *request) streamMove(ctx context.Context, s *jetstream.Stream, listed *meta.Stream, cfg *api.StreamConfig, to string) (any, error) {
	info := s.Info() // now, because a small stream may be gone before the response
	info.Config.Placement, info.Cluster = cfg.Placement, r.o.Cluster.Info(r.acc.Name(), r.Stream)
	if err := r.mover.Begin(ctx, listed, cfg, to); err != nil {
		return nil, r.explainPlacement(err, cfg.Placement)
	}
	if now := r.o.Cluster.Info(r.acc.Name(), r.Stream); now != nil && info.Cluster != nil {
		info.Cluster.Desired = now.Desired
	}
	r.acc.tenant.StreamAction(api.StreamUpdatedSubject, r.Stream, api.ActionModified)
	return &api.StreamCreateResponse{StreamInfo: info}, nil
}

// explainPlacement adds the remedy if an edit's cluster and tags disagree. Clients keep the one that is not edited.
func (r *Router) explainPlacement(err error, p *api.Placement) error {
	refusal, ok := errors.AsType[*api.Error](err)
	if !ok || r.mover == nil || p == nil || p.Cluster == "" || !strings.Contains(refusal.Description, "tags not matched") {
		return err
	}
	explained := *refusal
	explained.Description += fmt.Sprintf(" in cluster %q; to move the stream, give both the new --cluster and its --tag", p.Cluster)
	return &explained
}

func (r *request) cancelMove(ctx context.Context) (any, error) {
	if err := r.here(ctx); err != nil {
		return nil, err
	}
	switch {
	case r.o.Cluster.State().Stream(r.acc.Name(), r.Stream) == nil:
		return nil, api.ErrStreamNotFound
	case r.mover == nil:
		return nil, api.ErrStreamMoveNotInProgress
	}
	waiting, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	if err := r.mover.Cancel(waiting, accounts.StreamID{Account: r.acc.Name(), Name: r.Stream}); err != nil {
		return nil, err
	}
	info, err := r.changed(ctx)
	return &api.StreamCreateResponse{StreamInfo: info}, err
}

// mayCross reports whether a message may go to another cluster. A request crosses one gateway, and another only to
// follow a stream that has moved from here.
func (r *Router) mayCross(account string, m *broker.Msg) bool {
	return !broker.CrossedGateway(m.Reply) ||
		r.o.Cluster.State().Move(accounts.StreamID{Account: account, Name: jetstream.TargetOf(m).Stream}).In(meta.Left, meta.Over)
}

// announced returns the catalog's entry for a stream.
func announced(s *meta.Stream) gateway.Stream {
	return gateway.Stream{
		Account: s.Account, Name: s.Config.Name, Subjects: s.Config.Subjects, PerCluster: s.Config.IsFleetBucket(),
		UID: hex.EncodeToString(s.UID[:]), Moves: s.Moves,
	}
}

// departed returns the entries that name the new homes of streams, until all clusters know them.
func departed(state *meta.State) (list []gateway.Stream) {
	for m := range state.Moves() {
		if m.In(meta.Left) {
			s := announced(m.Stream)
			s.Moves, s.Home = m.Number, m.Cluster
			list = append(list, s)
		}
	}
	return list
}
