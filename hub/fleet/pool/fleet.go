package pool

import (
	"context"
	"errors"
	"fmt"
	"time"

	"petiole/hub/cluster/routes"
	"petiole/hub/fleet/tracker"
	"petiole/internal/fleet"
	"petiole/sync/frame"
)

var errNoListener = errors.New("this node does not listen for edges")

func (m *Member) serveFleet() {
	serveListener(m, serviceSince, func(_ context.Context, l *Listener, _ any) (time.Time, error) { return l.seniority(), nil })
	serveListener(m, serviceConnected, func(_ context.Context, l *Listener, _ any) (connected, error) { return l.connected(), nil })
	serveListener(m, serviceSaved, func(_ context.Context, l *Listener, links []fleet.Link) (struct{}, error) {
		l.Hub.DropEnded(links)
		return struct{}{}, nil
	})
	serveListener(m, serviceReport, func(ctx context.Context, l *Listener, _ any) (fleet.Report, error) {
		tracker, err := l.openTracker(ctx)
		if err != nil {
			return fleet.Report{}, err
		}
		return tracker.Report(), nil
	})
	serveListener(m, serviceForget, func(ctx context.Context, l *Listener, name string) (int, error) {
		tracker, err := l.openTracker(ctx)
		if err != nil {
			return 0, err
		}
		return tracker.Forget(name), nil
	})
	serveListener(m, serviceAcknowledge, func(ctx context.Context, l *Listener, req tracker.AckRequest) (tracker.AckResult, error) {
		tr, err := l.openTracker(ctx)
		if err != nil {
			return tracker.AckResult{}, err
		}
		return tr.Acknowledge(req)
	})
	serveListener(m, serviceAcks, func(_ context.Context, l *Listener, n fleet.AckNotice) (bool, error) {
		return l.Hub.NotifyAcks(n), nil
	})
	serveListener(m, serviceMostUsed, func(ctx context.Context, l *Listener, h tracker.Hardware) (fleet.Use, error) {
		tracker, err := l.openTracker(ctx)
		if err != nil {
			return fleet.Use{}, err
		}
		return tracker.MostUsed(h), nil
	})
	serveListener(m, serviceFloors, func(ctx context.Context, l *Listener, q tracker.FloorQuery) (fleet.Handover, error) {
		tracker, err := l.openTracker(ctx)
		if err != nil {
			return fleet.Handover{}, err
		}
		return tracker.Floors(q), nil
	})
	serveListener(m, serviceDamage, func(_ context.Context, l *Listener, n fleet.DamageNotice) (bool, error) {
		return l.Hub.NotifyDamage(n), nil
	})
	serveListener(m, serviceUse, func(_ context.Context, l *Listener, n fleet.UseNotice) (bool, error) {
		return l.Hub.NotifyUse(n), nil
	})
	routes.ServeJSON(m.o.Mesh, serviceStreams, func(_ context.Context, list []fleet.Stream) ([]fleet.Stream, error) {
		return tracker.Measure(m.o.Engine, list), nil
	})
	routes.ServeJSON(m.o.Mesh, serviceReaders, func(_ context.Context, list []fleet.Stream) ([]tracker.Reader, error) {
		return tracker.Readers(m.o.Engine, list), nil
	})
	routes.ServeJSON(m.o.Mesh, serviceOutlines, func(_ context.Context, list []fleet.Stream) ([]tracker.Outline, error) {
		return tracker.Outlines(m.o.Engine, list), nil
	})
	routes.ServeJSON(m.o.Mesh, serviceShares, func(_ context.Context, list []tracker.Sender) ([]tracker.Share, error) {
		return tracker.Shares(m.o.Engine, list), nil
	})
	routes.ServeJSON(m.o.Mesh, serviceBacklogs, func(_ context.Context, list []tracker.Position) ([]tracker.Backlog, error) {
		return tracker.Count(m.o.Engine, list), nil
	})
}

func serveListener[Q, A any](m *Member, service string, fn func(context.Context, *Listener, Q) (A, error)) {
	routes.ServeJSON(m.o.Mesh, service, func(ctx context.Context, req Q) (resp A, err error) {
		if l := m.listener.Load(); l != nil {
			return fn(ctx, l, req)
		}
		return resp, errNoListener
	})
}

func (l *Listener) trackerOptions(b tracker.Buckets) tracker.Options {
	c := &collector{l: l, nodes: map[string]connected{}}
	return tracker.Options{
		Engine:        l.m.o.Engine,
		Buckets:       b,
		Started:       l.since,
		Created:       l.created,
		Shares:        l.shares,
		Count:         l.count,
		Measure:       l.Measure,
		NotifyDamage:  l.notifyDamage,
		Links:         c.take,
		Refused:       c.refused,
		Orphaned:      c.orphaned,
		Elsewhere:     l.m.o.LinkedElsewhere,
		Hub:           l.Describe,
		Devices:       l.m.Registry.Records,
		Log:           l.m.o.Log,
		NotifyUse:     l.notifyUse,
		Completeness:  &tracker.CompletenessOptions{Registry: l.m.Registry, Ask: l.notifyWatermarks, Inspect: l.inspect},
		RecordEvent:   l.m.o.RecordEvent,
		NotifyAcks:    func(n fleet.AckNotice) bool { return l.notifyEdge(serviceAcks, n) },
		NotifyClients: l.notifyClients,
		Profiles:      l.m.Registry.Profiles,
		Calendar:      l.m.Registry.Calendar,
		RemoteShares:  l.m.remoteShares,
		RemoteCreated: l.m.remoteCreated,
		Saved:         func(links []fleet.Link) { callAll[struct{}](l, serviceSaved, links) },
	}
}

// notifyDamage is [tracker.Options.NotifyDamage] for the edges of all nodes.
func (l *Listener) notifyDamage(n fleet.DamageNotice) bool { return l.notifyEdge(serviceDamage, n) }

// notifyUse is [tracker.Options.NotifyUse] for the edges of all nodes.
func (l *Listener) notifyUse(n fleet.UseNotice) bool { return l.notifyEdge(serviceUse, n) }

// notifyEdge passes a notice to all nodes, and reports whether one has sent it to its edge.
func (l *Listener) notifyEdge(service string, notice any) bool {
	for _, sent := range callAll[bool](l, service, notice) {
		if sent {
			return true
		}
	}
	return false
}

// created is [tracker.Options.Created] for the streams of all nodes.
func (l *Listener) created(account, stream string) time.Time {
	if s := l.m.o.Cluster.State().Stream(account, stream); s != nil {
		return s.Created
	}
	return time.Time{}
}

// shares is [tracker.Shares] for the cluster.
func (l *Listener) shares(senders []tracker.Sender) []tracker.Share {
	return joined(callAll[[]tracker.Share](l, serviceShares, senders))
}

// count is [tracker.Count] for all clusters. It asks each stream's leader.
func (l *Listener) count(positions []tracker.Position) (list []tracker.Backlog) {
	byLeader := map[string][]tracker.Position{}
	for _, p := range positions {
		if node, _ := l.m.o.Cluster.Leader(p.Account, p.Stream); node != "" {
			byLeader[node] = append(byLeader[node], p)
		}
	}
	for node, led := range byLeader {
		ctx, cancel := context.WithTimeout(l.work.ctx, commitTimeout)
		backlogs, _ := routes.CallJSON[[]tracker.Backlog](ctx, l.m.o.Mesh, node, serviceBacklogs, led) // after an error the tracker keeps its last counts
		cancel()
		list = append(list, backlogs...)
	}
	return append(list, l.m.remoteCount(positions)...)
}

// Report returns the health of the edges of all nodes. If the node that runs the tracker does not
// respond, Report combines this node's replicas of the tracker's key-value buckets with the
// responses of the reachable nodes.
func (l *Listener) Report() fleet.Report {
	r, err := callOwner[fleet.Report](l, serviceReport, nil)
	if err != nil {
		r = tracker.Peek(l.trackerOptions(nil))
	} else {
		here := l.Describe()
		r.Hub.Name, r.Hub.Version, r.Hub.Nodes = here.Name, here.Version, here.Nodes
	}
	if l.m.o.Cluster.LacksQuorum() {
		blameIsolation(&r)
	}
	return r
}

// blameIsolation marks all edges in the report as affected by this node being cut off from the
// majority. Such a node sends its edges away, so without the mark they would alternate between
// silent and catching up.
func blameIsolation(r *fleet.Report) {
	cause := frame.ErrIsolated.Error()
	for i := range r.Edges {
		e := &r.Edges[i]
		if !e.Online {
			e.Refused = cause
		}
		for j := range e.Exports {
			e.Exports[j].Error = cause
		}
	}
	r.Judge()
}

// Floors is [tracker.Tracker.Floors] for the cluster.
func (l *Listener) Floors(q tracker.FloorQuery) fleet.Handover {
	h, _ := callOwner[fleet.Handover](l, serviceFloors, q) // after an error the consumers get all, and the tracker reports that
	return h
}

// MostUsed is [tracker.Tracker.MostUsed] for the cluster.
func (l *Listener) MostUsed(h tracker.Hardware) fleet.Use {
	most, _ := callOwner[fleet.Use](l, serviceMostUsed, h) // after an error the tracker's notice corrects the count later
	return most
}

// Forget is [tracker.Tracker.Forget] for the cluster.
func (l *Listener) Forget(name string) (int, error) {
	n, err := callOwner[int](l, serviceForget, name)
	if err != nil {
		return 0, fmt.Errorf("the cluster's list of edges is not available (%w): see `hub status`", err)
	}
	return n, nil
}

// Acknowledge is [tracker.Tracker.Acknowledge] for the cluster.
func (l *Listener) Acknowledge(req tracker.AckRequest) (tracker.AckResult, error) {
	result, err := callOwner[tracker.AckResult](l, serviceAcknowledge, req)
	if err != nil {
		err = fmt.Errorf("the cluster has not confirmed the acknowledgement (%w): try again when `hub status` shows all nodes", err)
	}
	return result, err
}

// Measure is [tracker.Measure] for all clusters. During a leader change a stream may be listed twice.
func (l *Listener) Measure(streams []fleet.Stream) []fleet.Stream {
	return askLeaders[fleet.Stream](l, serviceStreams, streams)
}

// Readers is [tracker.Readers] for all clusters.
func (l *Listener) Readers(streams []fleet.Stream) []tracker.Reader {
	return askLeaders[tracker.Reader](l, serviceReaders, streams)
}

// Outlines is [tracker.Outlines] for all clusters.
func (l *Listener) Outlines(streams []fleet.Stream) []tracker.Outline {
	return askLeaders[tracker.Outline](l, serviceOutlines, streams)
}
