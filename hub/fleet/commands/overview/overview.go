// Package overview builds the list of edges that `hub edges`, the page and the metrics show.
package overview

import (
	"time"

	"petiole/hub/cluster/gateway"
	"petiole/hub/fleet/impact"
	"petiole/hub/fleet/registry"
	"petiole/hub/fleet/tracker"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/fleet/names"
)

// Builder completes the edges' reports with what the hub's other parts know.
type Builder struct {
	Link  interface{ LastDistrusted() time.Time }
	Scope Scope

	Registry *registry.Registry
	Impact   *impact.Monitor
	Rollout  func([]fleet.Edge) *fleet.Rollout // describes the rollout, or returns nil
	Names    *names.Directory
	Gateway  *gateway.Gateway // nil without other clusters
}

// Scope reaches the edges of all nodes. pool.Listener documents the methods.
type Scope interface {
	Report() fleet.Report
	RefusedEdges() []fleet.Edge
	Measure([]fleet.Stream) []fleet.Stream
	Outlines([]fleet.Stream) []tracker.Outline
}

// Node is the running hub.
type Node interface {
	Config() *config.Config
	Fleet() (r fleet.Report, ok bool)
	Overview() (r fleet.Report, linked bool)
}
