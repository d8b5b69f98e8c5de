package hub

import (
	"context"

	"petiole/hub/fleet/commands/explain"
	"petiole/hub/fleet/commands/overview"
	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/impact"
	"petiole/hub/fleet/ingest"
	"petiole/hub/fleet/pool"
	"petiole/hub/fleet/registry"
	"petiole/hub/fleet/tracker"
	"petiole/internal/fleet"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/sync/link"
)

// openStores returns the targets for exported messages and the registry of invited edges.
// It opens the registry unless invited is one.
func openStores(n *node.Node, invited *registry.Registry) (*ingest.Targets, *registry.Registry, error) {
	if member := clusterNode(n); member != nil {
		return member.Edges.Targets, member.Edges.Devices, nil
	}
	if invited == nil {
		var err error
		if invited, err = registry.Open(registry.Meta(n.Engine.Meta(), n.Log)); err != nil {
			return nil, nil, err
		}
		invited.Announce(n.Names)
	}
	revoked := func(edge string) bool {
		_, err := invited.Find(edge)
		return err != nil
	}
	n.Engine.RequireOrigin(needsOrigin(n))
	return ingest.New(ingest.Options{Engine: n.Engine, Revoked: revoked, Refilled: reportRefill(n), Log: n.Log}), invited, nil
}

// registryOf returns the registry of invited edges, or nil. A single hub has one only while it accepts edges.
func registryOf(n *node.Node) *registry.Registry {
	if member := clusterNode(n); member != nil && member.Edges != nil {
		return member.Edges.Devices
	}
	if e, ok := n.Edges().(edgeServer); ok {
		return e.invited
	}
	return nil
}

// targetsOf is like registryOf, for the streams that edges fill.
func targetsOf(n *node.Node) *ingest.Targets {
	if member := clusterNode(n); member != nil && member.Edges != nil {
		return member.Edges.Targets
	}
	if e, ok := n.Edges().(edgeServer); ok {
		return e.targets
	}
	return nil
}

// openScope returns the [edgeScope] through which the hub keeps track of its edges. The hub
// must already be listening.
func (e edgeServer) openScope() (edgeScope, error) {
	n := e.node
	local := explain.Local{Node: n, Link: e.Hub, Live: e.live}
	member := clusterNode(n)
	if member == nil {
		e.advertise()
		return singleScope{tracker.Open(tracker.Options{
			Engine:        n.Engine,
			Links:         e.Hub.FleetAndEnded,
			Saved:         e.Hub.DropEnded,
			Refused:       e.Refused,
			Hub:           n.Hub,
			Devices:       e.invited.Records,
			Log:           n.Log,
			NotifyDamage:  e.Hub.NotifyDamage,
			NotifyUse:     e.Hub.NotifyUse,
			NotifyAcks:    e.Hub.NotifyAcks,
			Profiles:      e.invited.Profiles,
			RecordEvent:   n.RecordEvent,
			NotifyClients: e.Hub.NotifyClients,
			Books:         &tracker.BookOptions{Registry: e.invited, Ask: e.Hub.NotifyMarks},
			Calendar:      e.invited.Calendar,
		}), n.Engine, e.Hub, local.Why}, nil
	}
	urls, _, err := e.urls(nil)
	if err != nil {
		return nil, err
	}
	if n.Config().Edges.NoAdvertise {
		urls = nil
	}
	return member.Edges.Listen(pool.ListenerOptions{Hub: e.Hub, Advertise: urls, Describe: n.Hub, FindAccount: n.FindAccount, Explain: local.Why, Rollout: e.rollout}), nil
}

// edgeScope gives access to all edges of a hub: those of a single hub, or those of all nodes of a
// cluster. [pool.Listener] documents the methods.
type edgeScope interface {
	planning.Scope
	upkeep.Scope
	overview.Scope
	explain.Scope
	impact.Scope
	MostUsed(tracker.Hardware) fleet.Use
	Close()
}

// singleScope implements [edgeScope] for a hub without a cluster.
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

// needsOrigin returns the function that reports whether exports to a stream get origin headers. Buckets and object
// stores go without, unless `deliver` or head office needs the name of the edge.
func needsOrigin(n *node.Node) func(account, stream string) bool {
	return func(account, stream string) bool {
		c := n.Config()
		return !plan.HasKeys(stream) || c.Uplink != nil || c.Deliver.Overlaps(account, stream, ">")
	}
}
