package hub

import (
	"context"

	"petiole/hub/fleet/registry"
	"petiole/node"
	"petiole/internal/base/health"
	"petiole/node/ops/admin"
)

// sharedAcks is [app.Hooks.SharedAcks].
func sharedAcks(n *app.Node) app.AckStore {
	if registry := registryOf(n); registry != nil {
		return ackStore{registry}
	}
	return nil
}

type ackStore struct{ *devices.Registry }

func (s ackStore) Acknowledge(ctx context.Context, events health.List) error {
	return s.Registry.Acknowledge(events, admin.CallerOf(withUserName(ctx)))
}
