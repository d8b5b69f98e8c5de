package pool

import (
	"context"
	"slices"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/routes"
	"petiole/hub/rollout"
)

const serviceReleases = "edges.releases"

func (m *Member) serveReleases() {
	m.o.Mesh.Serve(serviceReleases, func(ctx context.Context, _ string, request []byte) ([]byte, error) {
		if l := m.listener.Load(); l != nil && l.Rollout != nil {
			return l.Rollout.Serve(ctx, request)
		}
		return nil, nil
	})
}

// ReleasePeers returns the nodes with which this one shares the programs of releases.
func (m *Member) ReleasePeers() rollout.Peers { return releasePeers{m.o} }

type releasePeers struct{ o Options }

// members returns the peers that are up. It leaves out the nodes without JetStream, which have no store.
func (p releasePeers) members() []routes.Peer {
	nodes := p.o.Cluster.State().Nodes
	return slices.DeleteFunc(p.o.Mesh.Peers(), func(peer routes.Peer) bool {
		return !slices.ContainsFunc(nodes, func(n *meta.Node) bool { return n.Name == peer.Name })
	})
}

func (p releasePeers) Names() (names []string) {
	for _, peer := range p.members() {
		names = append(names, peer.Name)
	}
	return names
}

func (p releasePeers) Versions() (versions []string) {
	for _, peer := range p.members() {
		versions = append(versions, peer.Version)
	}
	return versions
}

func (p releasePeers) Call(ctx context.Context, node string, request []byte) ([]byte, error) {
	return p.o.Mesh.Call(ctx, node, serviceReleases, request)
}
