package node

import (
	"context"

	"petiole/hub/edges"
	"petiole/internal/fleet"
	"petiole/internal/jetstream"
	"petiole/internal/ops/admin"
	"petiole/sync/link"
)

// EdgeScope gives access to all edges of a hub: those of a single hub, or those of all nodes of a
// cluster. [links.Listener] documents the methods.
type EdgeScope interface {
	Sync(context.Context) error
	URLs() []string
	Report() fleet.Report
	RefusedEdges() []fleet.Edge
	Measure([]fleet.Stream) []fleet.Stream
	Forget(name string) (int, error)
	Why(admin.WhyRequest) [][]admin.Path
	Close()
}

// single implements [EdgeScope] for a hub without a cluster.
type single struct {
	*edges.Tracker
	engine  *jetstream.Engine
	hub     *link.Hub
	explain func(admin.WhyRequest) []admin.Path
}

// SingleScope returns the [EdgeScope] of a hub that is not part of a cluster.
func SingleScope(t *edges.Tracker, engine *jetstream.Engine, hub *link.Hub, explain func(admin.WhyRequest) []admin.Path) EdgeScope {
	return single{t, engine, hub, explain}
}

func (single) Sync(context.Context) error        { return nil }
func (s single) RefusedEdges() []fleet.Edge      { return s.hub.RefusedEdges() }
func (single) URLs() []string                    { return nil }
func (s single) Forget(name string) (int, error) { return s.Tracker.Forget(name), nil }

func (s single) Why(q admin.WhyRequest) [][]admin.Path { return [][]admin.Path{s.explain(q)} }

func (s single) Measure(streams []fleet.Stream) []fleet.Stream {
	return edges.Measure(s.engine, streams)
}
