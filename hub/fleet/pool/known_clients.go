package pool

import (
	"context"

	"petiole/hub/cluster/routes"
	"petiole/internal/fleet"
	"petiole/internal/fleet/logins"
	"petiole/sync/link"
)

const (
	serviceClients       = "edges.clients"
	serviceForgetAddress = "edges.forget-address"
)

func (m *Member) serveKnownClients() {
	serveListener(m, serviceClients, func(_ context.Context, l *Listener, n fleet.ClientsNotice) (bool, error) {
		return l.Hub.NotifyClients(n), nil
	})
	serveListener(m, serviceForgetAddress, func(ctx context.Context, l *Listener, c link.ForgetCall) (logins.ForgetResult, error) {
		return l.Hub.ForgetAddress(ctx, c)
	})
}

// notifyClients is [link.Hub.NotifyClients] for the edges of all nodes.
func (l *Listener) notifyClients(n fleet.ClientsNotice) bool { return l.notifyEdge(serviceClients, n) }

// ForgetAddress is [link.Hub.ForgetAddress] at the node that has the edge's link.
func (l *Listener) ForgetAddress(ctx context.Context, node string, c link.ForgetCall) (logins.ForgetResult, error) {
	return routes.CallJSON[logins.ForgetResult](ctx, l.m.o.Mesh, node, serviceForgetAddress, c)
}
