package edgepool

import (
	"context"
	"encoding/json"
	"errors"

	"petiole/hub/edges"
	"petiole/hub/internal/peering"
	"petiole/hub/mesh"
)

// A stream moves to another cluster by backup and restore, and takes its positions along. The other
// cluster may also have an unrelated stream of the same name. Only the positions tell the two apart.

// ServeShares lets other clusters ask for the positions in this cluster's streams. register is the
// gateway's method Serve. The node needs no JetStream.
func ServeShares(m *mesh.Mesh, register func(service string, fn func(context.Context, string, []byte) ([]byte, error))) {
	register(serviceShares, func(_ context.Context, _ string, senders []byte) ([]byte, error) {
		var list []edges.Share
		nodes := append([]mesh.Peer{{Name: m.Name()}}, m.Peers()...)
		for _, led := range callEach[[]edges.Share](m, nodes, serviceShares, json.RawMessage(senders)) {
			list = append(list, led...)
		}
		return json.Marshal(list)
	})
}

// remoteShares is [edges.Options.RemoteShares].
func (m *Member) remoteShares(senders []edges.Sender) (list []edges.Share) {
	ctx, cancel := context.WithTimeout(m.work.ctx, 2*callTimeout)
	defer cancel()
	byHome := map[string][]edges.Sender{}
	for _, from := range senders {
		if home, err := m.o.Home(ctx, from.Account, from.Stream); err == nil {
			byHome[home] = append(byHome[home], from)
		}
	}
	for home, senders := range byHome {
		shares, err := m.sharesIn(ctx, home, senders)
		if errors.Is(err, peering.ErrNoService) { // no cluster can show that it has the messages
			for _, from := range senders {
				shares = append(shares, edges.Share{Sender: from})
			}
		}
		list = append(list, shares...)
	}
	return list
}

// sharesIn asks another cluster for shares. It returns [peering.ErrNoService] if the name is empty, or
// if the cluster runs an older version.
func (m *Member) sharesIn(ctx context.Context, cluster string, senders []edges.Sender) (list []edges.Share, err error) {
	if cluster == "" {
		return nil, peering.ErrNoService
	}
	doc, err := json.Marshal(senders)
	if err == nil {
		doc, err = m.o.CallCluster(ctx, cluster, serviceShares, doc)
	}
	if err == nil {
		err = json.Unmarshal(doc, &list)
	}
	return list, err
}
