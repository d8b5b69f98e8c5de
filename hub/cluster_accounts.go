package hub

import (
	"context"

	"petiole/hub/cluster/routes"
	"petiole/internal/jetstream/lifecycle"
	"petiole/node"
)

// shareAccounts synchronizes the account resolver with the resolvers of other nodes and clusters
// until stop is called. Call it before the node starts.
func (m *clusterMember) shareAccounts() (stop func()) {
	m.hub.ServeAccounts(m.node.Mesh.Serve)
	if g := m.node.Gateway; g != nil {
		m.hub.ServeAccounts(g.Serve)
	}
	connected := lifecycle.NewSignal()
	m.node.Mesh.Watch(func(_ routes.Peer, up bool) {
		if up {
			connected.Wake()
		}
	})
	return inBackground(func(ctx context.Context) { m.hub.FollowAccounts(ctx, m.accountPeers, connected) })
}

func (m *clusterMember) accountPeers() map[string]node.Peer {
	peers := map[string]node.Peer{}
	for _, p := range m.node.Mesh.Peers() {
		peers["node "+p.Name] = func(ctx context.Context, service string, req []byte) ([]byte, error) {
			return m.node.Mesh.Call(ctx, p.Name, service, req)
		}
	}
	if g := m.node.Gateway; g != nil {
		for _, name := range g.Clusters() {
			peers["cluster "+name] = func(ctx context.Context, service string, req []byte) ([]byte, error) {
				return g.Call(ctx, name, service, req)
			}
		}
	}
	return peers
}
