package router

import (
	"context"
	"slices"

	"petiole/hub/cluster"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/broker"
)

// engineCluster implements [jetstream.Cluster]. When a stream is deleted through it, this node
// publishes the advisory about the deletion.
type engineCluster struct {
	*cluster.Node
	r *Router
}

func (c engineCluster) DeleteStream(ctx context.Context, account, name string) error {
	if err := c.Node.DeleteStream(ctx, account, name); err != nil {
		return err
	}
	c.r.o.Engine.Tenant(account).StreamAction(api.StreamDeletedSubject, name, api.ActionDeleted)
	c.r.SettleGateways(ctx)
	return nil
}

func (c engineCluster) PurgeAccount(ctx context.Context, account string) error {
	if err := c.r.sync(ctx); err != nil {
		return err
	}
	streams := slices.Collect(c.State().Streams(account))
	if err := c.Node.PurgeAccount(ctx, account); err != nil {
		return err
	}
	for _, s := range streams {
		c.r.o.Engine.Tenant(account).StreamAction(api.StreamDeletedSubject, s.Config.Name, api.ActionDeleted)
	}
	c.r.SettleGateways(ctx)
	return nil
}

func (c engineCluster) Reroute(acc *tenant.Account, m *broker.Msg) bool {
	a, ok := c.r.accounts.Load(acc.Account)
	return ok && a.(*account).reroute(m)
}
