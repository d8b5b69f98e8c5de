package hub

import (
	"context"

	"petiole/hub/devices"
	"petiole/internal/app"
	"petiole/internal/health"
	"petiole/internal/ops/admin"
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
