package member

import (
	"context"
	"net"

	"petiole/hub/cluster/gateway"
)

// Home returns the other cluster that has a stream if this one lacks it, or "". It does not wait.
func (n *Node) Home(account, stream string) string { return n.router.Home(account, stream) }

// SettleGateways waits briefly until the connected clusters know this cluster's streams and interest.
func (n *Node) SettleGateways(ctx context.Context) { n.router.SettleGateways(ctx) }

// reserveLost keeps edges from creating the streams of a removed cluster before an operator can restore them.
func (n *Node) reserveLost(o Options) {
	var configured []gateway.Remote
	if o.Gateway != nil {
		configured = o.Gateway.Remotes
	}
	for _, s := range gateway.LostStreams(o.Engine.Meta(), configured) {
		n.Edges.Targets.Reserve(s.Account, s.Name, s.Cluster)
	}
}

// regions implements [pool.Regions]. The node gets its router and its gateway after its member.
type regions struct{ *Node }

func (r regions) AwaitHome(ctx context.Context, account, stream string) (string, error) {
	return r.router.Elsewhere(ctx, account, stream)
}

func (r regions) Unheard() string {
	if r.Gateway == nil {
		return ""
	}
	return r.Gateway.Unheard()
}

func (r regions) Call(ctx context.Context, cluster, service string, req []byte) ([]byte, error) {
	return r.Gateway.Call(ctx, cluster, service, req)
}

func (r regions) Dial(ctx context.Context, to gateway.Destination) (net.Conn, error) {
	return r.Gateway.Dial(ctx, to)
}
