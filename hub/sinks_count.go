package hub

import (
	"cmp"
	"context"
	"slices"

	"petiole/hub/cluster/routes"
	"petiole/hub/fleet/registry"
	"petiole/hub/host/member"
	"petiole/hub/sinks/sink"
	"petiole/internal/base/escape"
	"petiole/internal/nats/access/accounts"
)

// `hub reconcile --count` asks all nodes of all clusters. Only the stream's leader answers with a count.

const countService = "sinks.count"

func (s *sinks) serveCounts(member *member.Node) {
	serveSinks(member, countService, infallible(s.nodeCount), infallible(s.clusterCount))
}

// count is the field Count of the service behind `hub reconcile`.
func (s *sinks) count(ctx context.Context, req sink.CountRequest) *sink.Count {
	c := s.clusterCount(ctx, req)
	if g := gatewayOf(s.node); c == nil && g != nil {
		c = firstCount(ctx, g, g.Known(), req)
	}
	if c == nil && streamsOf(s.node).Absent(req.Account, req.Stream) {
		name := escape.Line(accounts.Label(req.Account, req.Stream))
		return &sink.Count{Done: true, Problem: "there is no stream " + name + " yet: count again once an edge has exported to it"}
	}
	return c
}

func (s *sinks) clusterCount(ctx context.Context, req sink.CountRequest) *sink.Count {
	c, member := s.nodeCount(ctx, req), clusterNode(s.node)
	if c != nil || member == nil {
		return c
	}
	return firstCount(ctx, member.Mesh, member.Mesh.PeerNames(), req)
}

func (s *sinks) nodeCount(ctx context.Context, req sink.CountRequest) *sink.Count {
	entries := s.list()
	matches := registry.Matcher(cmp.Or(req.Pattern, "*"), req.Exact)
	i := slices.IndexFunc(entries, func(e sinkEntry) bool {
		c := &e.config
		return c.Name == req.Sink && c.Stream == req.Stream && cmp.Or(c.Account, accounts.Global) == req.Account && e.sink != nil
	})
	switch {
	case s.node.Engine == nil:
		return nil
	case req.Sink == "":
		return s.streamCounts.Count(ctx, s.node.Engine, req, matches)
	case i < 0:
		return nil
	}
	return entries[i].sink.Count(ctx, req, matches)
}

// firstCount asks all peers at once, and returns the first count that one has, or nil.
func firstCount(ctx context.Context, via routes.Caller, peers []string, req sink.CountRequest) *sink.Count {
	ctx, cancel := context.WithTimeout(ctx, nodePatience)
	defer cancel()
	answers := make(chan *sink.Count, len(peers))
	for _, peer := range peers {
		go func() {
			c, err := routes.CallJSON[*sink.Count](ctx, via, peer, countService, req)
			if err != nil {
				c = nil
			}
			answers <- c
		}()
	}
	for range peers {
		if c := <-answers; c != nil {
			return c
		}
	}
	return nil
}
