package upkeep

import (
	"context"

	"petiole/hub/fleet/registry"
	"petiole/node/ops/admin"
)

// CollectCommand takes a [registry.CollectRequest], and returns a [registry.Collected].
const CollectCommand = "edge-collect"

func (s *Service) collect(ctx context.Context, req registry.CollectRequest) (registry.Collected, error) {
	done, err := s.Registry.Collect(req, admin.CallerOf(ctx))
	if err == nil {
		s.Link.Review()
	}
	return done, err
}
