package upkeep

import (
	"context"
	"errors"
	"fmt"

	"petiole/hub/fleet/registry"
	"petiole/hub/fleet/tracker"
	"petiole/node"
	"petiole/node/ops/admin"
)

// AckCommand takes an [tracker.AckRequest], and returns an [tracker.AckResult].
const AckCommand = "edge-ack"

func (s *Service) acknowledge(ctx context.Context, req tracker.AckRequest) (tracker.AckResult, error) {
	result, err := s.Scope.Acknowledge(req)
	if err != nil {
		return result, err
	}
	riskyChanges, err := s.Impact.Acknowledge(req)
	switch result.Events = append(result.Events, riskyChanges...); {
	case err != nil:
		return result, err
	case result.Edges+len(riskyChanges) == 0:
		return result, fmt.Errorf("no edge matches %.128q: `hub edges` lists them all", req.Pattern)
	case len(result.Events) == 0:
		return result, node.CheckAckCode(req.Code, nil)
	}
	event := registry.AckEvent(result.Events, admin.CallerOf(ctx))
	event.Pattern = req.Pattern
	if err := s.Registry.Record(event); err != nil {
		return result, fmt.Errorf("the events are acknowledged, but the history may not say so: %w", err)
	}
	if result.Unsaved {
		return result, errors.New("the acknowledgement holds, but is not saved yet, so a restart would undo it: see `hub status`")
	}
	return result, nil
}
