package periods

import (
	"context"
	"time"

	"petiole/hub/host"
	"petiole/internal/fleet/completeness"
)

const omissionsService = "fleet.omissions"

// omissions returns the edges that this cluster's completeness logs may omit.
func (r *Reader) omissions(ctx context.Context) ([]completeness.Omission, error) {
	list, err := r.suspects.AtListener(ctx, nil) // if there is none, the statements decide whether that is an error
	if len(list) == 0 {
		return nil, err
	}
	all, err := r.host.Statements(ctx, completeness.Query{From: time.Now()}) // only their names count
	return completeness.Unexplained(list, all), err
}

// listSuspects returns the cluster's mistyped exports and unknown edges, even if a completeness log shows them.
func (r *Reader) listSuspects(context.Context, any) ([]completeness.Omission, error) {
	l := r.host.Listener()
	if l == nil {
		return nil, host.ErrNoTracker
	}
	list := l.Impact.Typos()
	for _, m := range l.Registry.Strangers(l.Scope.RefusedEdges()) {
		const advice = "the hub refuses it: invite it again if it is yours, as after a restore, or else run `hub edges forget` with its name"
		list = append(list, completeness.Omission{Edge: m.Name, Cause: completeness.UnknownEdge, Advice: advice})
	}
	return list, nil
}
