package hub

import (
	"context"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/node"
	"petiole/node/ops/admin"
)

// sharedAcks is [node.Hooks.SharedAcks].
func sharedAcks(n *node.Node) node.AckStore {
	if registry := registryOf(n); registry != nil {
		return ackStore{registry}
	}
	return nil
}

type ackStore struct{ *registry.Registry }

func (s ackStore) Acknowledge(ctx context.Context, events health.List) error {
	return s.Registry.Acknowledge(events, admin.CallerOf(withUserName(ctx)))
}
