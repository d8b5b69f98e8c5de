package gateway

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"petiole/internal/base/health"
	"petiole/node/ops/admin"
)

// Status describes the connections to other clusters, and the conflicts between their streams.
func (g *Gateway) Status() admin.Gateways {
	st := g.connections()
	var list health.List
	for _, text := range g.conflicts() {
		list.Add(health.GatewayConflict.New("%s", text))
	}
	for _, reason := range g.holdReasons() {
		list.Add(health.GatewayHolds.New("%s: %s", holdsAll, reason))
	}
	st.Troubles = admin.TroublesOf(append(list, g.oneWayConditions()...))
	return st
}

// dialBackWithin is how long another cluster gets to dial this one.
const dialBackWithin = 30 * time.Second

// oneWayConditions lists the clusters that take this one's messages, but can send none.
func (g *Gateway) oneWayConditions() (list health.List) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	for _, o := range *g.connected.Load() {
		if !o.oneWay.IsZero() && time.Since(o.oneWay) >= dialBackWithin {
			list.Add(health.GatewayDown.New("cluster %s cannot connect to this one, so its messages and replies do not arrive: `hub status --check` on its node %s says why", o.hello.Cluster, o.hello.Name))
		}
	}
	return list
}

func (g *Gateway) connections() admin.Gateways {
	st := admin.Gateways{Name: g.o.Cluster, Outbound: []admin.GatewayConn{}, Inbound: []admin.GatewayConn{}}
	g.mu.RLock()
	defer g.mu.RUnlock()
	if g.running {
		st.Addr = g.Addr().String()
	}
	for _, name := range slices.Sorted(maps.Keys(g.remotes)) {
		r, o := g.remotes[name], g.byName(name)
		if o == nil {
			st.Missing = append(st.Missing, admin.MissingGateway{Cluster: name, Reason: cmp.Or(r.trouble, "connecting"), Dropped: r.dropped.Load()})
			continue
		}
		c := o.describe()
		c.Configured, c.Nodes, c.Subscriptions = r.configured, len(o.view), o.subs.Len()
		c.OutMsgs, c.OutBytes, c.Dropped = r.sent.Msgs.Load(), r.sent.Bytes.Load(), r.dropped.Load()
		st.Outbound = append(st.Outbound, c)
	}
	for in := range g.inbound {
		c := in.describe()
		c.InMsgs, c.InBytes, c.Dropped = in.inbox.Msgs.Load(), in.inbox.Bytes.Load(), in.inbox.Dropped.Load()
		st.Inbound = append(st.Inbound, c)
	}
	slices.SortFunc(st.Inbound, func(a, b admin.GatewayConn) int {
		return cmp.Or(cmp.Compare(a.Cluster, b.Cluster), cmp.Compare(a.Node, b.Node))
	})
	return st
}

func (l *link) describe() admin.GatewayConn {
	return admin.GatewayConn{Cluster: l.hello.Cluster, Node: l.hello.Name, Addr: l.conn.Remote(), Since: l.since, RTT: l.conn.RTT()}
}
