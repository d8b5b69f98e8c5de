package hub

import (
	"context"

	"petiole/hub/devices"
	"petiole/internal/ops/admin"
	"petiole/sync/auth"
	"petiole/sync/session"
)

// CollectCommand takes a [devices.CollectRequest], and returns a [devices.Collected].
const CollectCommand = "edge-collect"

func (e edgeServer) collect(ctx context.Context, req devices.CollectRequest) (devices.Collected, error) {
	done, err := e.invited.Collect(req, admin.CallerOf(ctx))
	if err == nil {
		e.Review()
	}
	return done, err
}

// unlessCollected keeps a service from an edge's old device. The shop's name belongs to the new one.
func unlessCollected(attach func(*session.Session, *auth.Identity)) func(*session.Session, *auth.Identity) {
	return func(s *session.Session, id *auth.Identity) {
		if !id.Collected() {
			attach(s, id)
		}
	}
}
