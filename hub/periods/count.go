package periods

import (
	"context"
	"slices"
	"time"

	"petiole/hub/fleet/commands"
	"petiole/hub/sinks/sink"
)

// CountCommand takes a [sink.CountRequest], and returns a [sink.Count]. The caller repeats it until that is done.
const CountCommand = "reconcile-count"

func (s *Service) count(ctx context.Context, req sink.CountRequest) (*sink.Count, error) {
	switch {
	case req.ID == "" || !req.Since.Before(req.Until) || !slices.IsSortedFunc(req.Midnights, time.Time.Compare):
		return nil, commands.Usage("a count needs an ID, a period with an end, and midnights in ascending order")
	case req.Refill && (req.Pattern == "" || req.Sink == ""):
		return nil, commands.Usage("a refill needs a pattern and a sink")
	}
	req.By = commands.SignOff(ctx, "", time.Time{}).By
	if c := s.Count(ctx, req); c != nil {
		return c, nil
	}
	return &sink.Count{Done: true, Problem: "the stream's leader does not answer for the count: repeat the command; " +
		"if this lasts, see `hub status`"}, ctx.Err()
}
