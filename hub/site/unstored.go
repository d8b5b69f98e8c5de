package site

import (
	"errors"
	"fmt"

	"petiole/hub/cluster/peering"
	"petiole/internal/fleet/unstored"
)

// CollectUnstored asks each connected node, because a node lists only the messages of its own clients.
func (r *replicas) CollectUnstored() (map[string][]unstored.Entry, error) {
	routes := r.term.node.Mesh
	lists := map[string][]unstored.Entry{routes.Name(): r.term.server.Unstored()}
	for _, peer := range routes.PeerNames() {
		list, err := call[[]unstored.Entry](r.term.ctx, routes, peer, unstoredService, struct{}{})
		if errors.Is(err, peering.ErrNoService) { // a node without JetStream has no list
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("ask node %s for the messages that it has not stored: %w", peer, err)
		}
		lists[peer] = list
	}
	return lists, nil
}
