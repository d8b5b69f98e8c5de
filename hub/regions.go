package hub

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/hub/gateway"
	"petiole/hub/internal/peering"
	"petiole/internal/access/accounts"
	"petiole/internal/app"
	"petiole/internal/broker"
	"petiole/internal/fleet"
	"petiole/internal/subject"
)

// Each cluster invites, plans and tracks its own edges. `hub edges` asks the others for their lists.

// OtherClustersCommand takes an edge's name or a pattern, and returns the other clusters that may have such edges.
const OtherClustersCommand = "other-clusters"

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

// gatewayOf returns a node's gateway, or nil.
func gatewayOf(n *app.Node) *gateway.Gateway {
	if member := clusterNode(n); member != nil {
		return member.Gateway
	}
	return nil
}

// homeOf returns the other cluster that has a stream, or "". account may be empty for the global one.
func homeOf(n *app.Node, account, stream string) string {
	if member := clusterNode(n); member != nil {
		return member.Home(cmp.Or(account, accounts.Global), stream)
	}
	return ""
}

// nameFarStreams names the streams of other clusters among the receivers of a dry run. The broker knows them only
// by their subjects.
func nameFarStreams(n *app.Node, receivers []broker.Receiver) {
	for i, r := range receivers {
		if r.Kind != broker.KindCluster {
			continue
		}
		for _, s := range gatewayOf(n).Streams(r.Account) {
			if subject.AnyOverlap(s.Subjects, []string{r.As}) {
				receivers[i].Leader = s.Name
			}
		}
	}
}

var errStarting = errors.New("its node is starting")

// serveFleet must run before the gateway starts.
func serveFleet(n *app.Node, g *gateway.Gateway) {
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

// listEdges runs [EdgesCommand]. It reports false if no cluster accepts edges.
func listEdges(ctx context.Context, n *app.Node) (list EdgeList, ok bool) {
	var asking sync.WaitGroup
	if g := gatewayOf(n); g != nil {
		known := g.Known()
		list.Cluster, list.Others = n.Config().ClusterName(), make([]ClusterEdges, len(known))
		for i, cluster := range known {
			asking.Go(func() { list.Others[i] = askForEdges(ctx, g, cluster) })
		}
	}
	list.Report, ok = n.Overview()
	asking.Wait()
	return list, ok || slices.ContainsFunc(list.Others, func(c ClusterEdges) bool { return c.Report != nil && len(c.Edges) > 0 })
}

func askForEdges(ctx context.Context, g *gateway.Gateway, cluster string) ClusterEdges {
	ctx, cancel := context.WithTimeout(ctx, fleetTimeout)
	defer cancel()
	c, report := ClusterEdges{Cluster: cluster}, &fleet.Report{}
	switch doc, err := g.Call(ctx, cluster, fleetService, nil); {
	case errors.Is(err, peering.ErrNoService):
		c.Silent = "it runs a version before 0.5: upgrade it, or run `hub edges` there"
	case errors.Is(err, peering.ErrNotSent):
		c.Silent = "it is not connected: see `hub status`, or run `hub edges` there"
	case err != nil || json.Unmarshal(doc, report) != nil:
		c.Silent = "it does not answer: try again, or run `hub edges` there"
	default:
		c.Report = report
	}
	return c
}

// otherClusters runs [OtherClustersCommand].
func (e edgeServer) otherClusters(_ context.Context, pattern string) ([]string, error) {
	g := gatewayOf(e.node)
	if _, own := e.invited.Target(pattern); g == nil || own {
		return nil, nil
	}
	if strings.Contains(pattern, "*") {
		return g.Known(), nil
	}
	for _, c := range e.node.Names.Elsewhere() {
		if c.Label == pattern {
			return []string{c.Cluster}, nil
		}
	}
	return nil, nil
}
