package overview

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/peering"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
)

// Each cluster invites, plans and tracks its own edges. `hub edges` asks the others for their lists.

// The admin commands, with their request and response.
const (
	EdgesCommand         = "edges"          // nothing; [EdgeList]
	OtherClustersCommand = "other-clusters" // an edge's name or a pattern; the other clusters that may have such edges
)

const (
	fleetService = "fleet.report"
	fleetTimeout = 5 * time.Second
)

// EdgeList is the result of [EdgesCommand].
type EdgeList struct {
	fleet.Report
	// Cluster and Others are set if the hub has gateways.
	Cluster string         `json:"cluster,omitempty"`
	Others  []ClusterEdges `json:"other_clusters,omitempty"`
}

// ClusterEdges has the edges of another cluster, or says why they are missing.
type ClusterEdges struct {
	Cluster string `json:"cluster"`
	Silent  string `json:"silent,omitempty"`
	*fleet.Report
}

var errStarting = errors.New("its node is starting")

// Serve answers the other clusters. It must run before the gateway starts.
func Serve(n Node, g *gateway.Gateway) {
	g.Serve(fleetService, func(context.Context, string, []byte) ([]byte, error) {
		r, tracks := n.Fleet()
		if !tracks && n.Config().Edges != nil {
			return nil, errStarting
		}
		r.Edges = append([]fleet.Edge{}, r.Edges...)
		for i := range r.Edges {
			r.Edges[i].DropDetails() // its owner shares the log with its own cluster
		}
		return json.Marshal(r)
	})
}

// List runs [EdgesCommand]. It reports false if no cluster accepts edges. g may be nil.
func List(ctx context.Context, n Node, g *gateway.Gateway) (list EdgeList, ok bool) {
	var asking sync.WaitGroup
	if g != nil {
		known := g.Known()
		list.Cluster, list.Others = n.Config().ClusterName(), make([]ClusterEdges, len(known))
		for i, cluster := range known {
			asking.Go(func() { list.Others[i] = AskForEdges(ctx, g, cluster) })
		}
	}
	list.Report, ok = n.Overview()
	asking.Wait()
	return list, ok || slices.ContainsFunc(list.Others, func(c ClusterEdges) bool { return c.Report != nil && len(c.Edges) > 0 })
}

// AskForEdges returns the edges of another cluster.
func AskForEdges(ctx context.Context, g *gateway.Gateway, cluster string) ClusterEdges {
	ctx, cancel := context.WithTimeout(ctx, fleetTimeout)
	defer cancel()
	c, report := ClusterEdges{Cluster: cluster}, &fleet.Report{}
	switch doc, err := g.Call(ctx, cluster, fleetService, nil); {
	case errors.Is(err, peering.ErrNotSent):
		c.Silent = "it is not connected: see `hub status`, or run `hub edges` there"
	case err != nil || json.Unmarshal(doc, report) != nil:
		c.Silent = "it does not answer: try again, or run `hub edges` there"
	default:
		c.Report = report
	}
	return c
}

// OtherClusters runs [OtherClustersCommand].
func (b *Builder) OtherClusters(_ context.Context, pattern string) ([]string, error) {
	g := b.Gateway
	if _, own := b.Registry.Target(pattern); g == nil || own {
		return nil, nil
	}
	if strings.Contains(pattern, "*") {
		return g.Known(), nil
	}
	for _, c := range b.Names.Elsewhere() {
		if c.Label == pattern {
			return []string{c.Cluster}, nil
		}
	}
	return nil, nil
}

// departures is the result of [registry.Registry.Departures].
type departures map[string]time.Time

// lastDialSlack allows for the clocks of two clusters, and for a dial before the edge has read its new join file.
const lastDialSlack = time.Minute

// explains reports whether a revoked device has joined another cluster since it last dialed this one.
// A later dial comes from a copy of its disk.
func (d departures) explains(m registry.Stray) bool {
	return m.Code == health.RefusedDeviceRuns && m.Last.Before(d[m.Key].Add(lastDialSlack))
}

// drop removes the revoked edges that have since joined another cluster, which gets their backlog.
// An edge stays while it has another alarm, such as a loss.
func (d departures) drop(r *fleet.Report) {
	other := func(c health.Condition) bool { return c.Fails() && c.Code != health.RevokedBacklog }
	kept := r.Edges[:0]
	for i := range r.Edges {
		e := &r.Edges[i]
		if !e.Revoked.IsZero() && !e.Online && d[e.ID].After(e.Connected) {
			if e.Stray == nil && !slices.ContainsFunc(e.Conditions, other) {
				continue
			}
			e.Moved, e.Refused = true, ""
		}
		kept = append(kept, *e)
	}
	r.Edges = kept
}
