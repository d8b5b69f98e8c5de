package upkeep

import (
	"context"

	"petiole/hub/fleet/registry"
	"petiole/node/ops/admin"
)

// CollectCommand takes a [devices.CollectRequest], and returns a [devices.Collected].
const CollectCommand = "edge-collect"

func (s *Service) collect(ctx context.Context, req devices.CollectRequest) (devices.Collected, error) {
	done, err := s.Registry.Collect(req, admin.CallerOf(ctx))
	if err == nil {
		s.Link.Review()
	}
	return done, err
}
