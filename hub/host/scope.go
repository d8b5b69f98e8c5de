package host

import (
	"context"

	"petiole/hub/fleet/commands/explain"
	"petiole/hub/fleet/commands/overview"
	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/impact"
	"petiole/hub/fleet/pool"
	"petiole/hub/fleet/tracker"
	"petiole/internal/fleet"
	"petiole/internal/fleet/logins"
	"petiole/internal/jetstream"
	"petiole/node/ops/admin"
	"petiole/sync/link"
)

// OpenScope sets the scope of a listener that already listens. urls are the addresses that it tells other nodes.
func (h *Host) OpenScope(l *Listener, urls []string) {
	local := explain.Local{Node: h, Link: l.Hub, Live: l.Live}
	l.member = h.member
	if h.member != nil {
		l.Scope = h.member.Edges.Listen(pool.ListenerOptions{Hub: l.Hub, Advertise: urls, Describe: h.Hub, FindAccount: h.FindAccount, Explain: local.Why})
		return
	}
	l.Scope = singleScope{tracker.Open(tracker.Options{
		Engine:        h.Engine,
		Links:         l.FleetAndEnded,
		Saved:         l.DropEnded,
		Refused:       l.Refused,
		Hub:           h.Hub,
		Devices:       l.Registry.Records,
		Log:           h.Log,
		NotifyDamage:  l.NotifyDamage,
		NotifyUse:     l.NotifyUse,
		NotifyAcks:    l.NotifyAcks,
		Profiles:      l.Registry.Profiles,
		RecordEvent:   h.RecordEvent,
		NotifyClients: l.NotifyClients,
		Completeness:  &tracker.CompletenessOptions{Registry: l.Registry, Ask: l.NotifyWatermarks},
		Calendar:      l.Registry.Calendar,
	}), h.Engine, l.Hub, local.Why}
}

// Scope gives access to all edges of a hub: those of a single hub, or those of all nodes of a
// cluster. [pool.Listener] documents the methods.
type Scope interface {
	planning.Scope
	upkeep.Scope
	overview.Scope
	explain.Scope
	impact.Scope
	MostUsed(tracker.Hardware) fleet.Use
	Floors(tracker.FloorQuery) fleet.Handover
	Close()
}

// singleScope implements [Scope] for a hub without a cluster.
type singleScope struct {
	*tracker.Tracker
	engine  *jetstream.Engine
	hub     *link.Hub
	explain func(admin.WhyRequest) []admin.Path
}

func (singleScope) Sync(context.Context) error        { return nil }
func (s singleScope) RefusedEdges() []fleet.Edge      { return s.hub.RefusedEdges() }
func (singleScope) URLs() []string                    { return nil }
func (s singleScope) Forget(name string) (int, error) { return s.Tracker.Forget(name), nil }

func (s singleScope) Why(q admin.WhyRequest) [][]admin.Path { return [][]admin.Path{s.explain(q)} }

func (s singleScope) AskSources(ctx context.Context, _ string, c link.SourcesCall) ([]byte, error) {
	return s.hub.AskSources(ctx, c)
}

func (s singleScope) ForgetAddress(ctx context.Context, _ string, c link.ForgetCall) (logins.ForgetResult, error) {
	return s.hub.ForgetAddress(ctx, c)
}

func (s singleScope) Measure(streams []fleet.Stream) []fleet.Stream {
	return tracker.Measure(s.engine, streams)
}

func (s singleScope) Readers(streams []fleet.Stream) []tracker.Reader {
	return tracker.Readers(s.engine, streams)
}

func (s singleScope) Outlines(streams []fleet.Stream) []tracker.Outline {
	return tracker.Outlines(s.engine, streams)
}
