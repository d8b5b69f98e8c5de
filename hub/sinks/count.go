package sinks

import (
	"cmp"
	"context"
	"slices"

	"petiole/hub/fleet/registry"
	"petiole/hub/host"
	"petiole/hub/sinks/sink"
	"petiole/internal/base/escape"
	"petiole/internal/nats/access/accounts"
)

// `hub reconcile --count` asks all nodes of all clusters. Only the stream's leader answers with a count.

const countService = "sinks.count"

// Count begins or polls a count at the stream's leader. It returns nil if that does not answer.
func (s *Feature) Count(ctx context.Context, req sink.CountRequest) *sink.Count {
	c := s.clusterCount(ctx, req)
	if c == nil {
		c = firstCount(ctx, s.counts.clusters, req)
	}
	if c == nil && s.host.Streams().Absent(req.Account, req.Stream) {
		name := escape.Line(accounts.Label(req.Account, req.Stream))
		return &sink.Count{Done: true, Problem: "there is no stream " + name + " yet: count again once an edge has exported to it"}
	}
	return c
}

func (s *Feature) clusterCount(ctx context.Context, req sink.CountRequest) *sink.Count {
	if c := s.nodeCount(ctx, req); c != nil {
		return c
	}
	return firstCount(ctx, s.counts.nodes, req)
}

func (s *Feature) nodeCount(ctx context.Context, req sink.CountRequest) *sink.Count {
	entries := s.list()
	matches := registry.Matcher(cmp.Or(req.Pattern, "*"), req.Exact)
	i := slices.IndexFunc(entries, func(e entry) bool {
		c := &e.config
		return c.Name == req.Sink && c.Stream == req.Stream && cmp.Or(c.Account, accounts.Global) == req.Account && e.sink != nil
	})
	switch {
	case s.host.Engine == nil:
		return nil
	case req.Sink == "":
		return s.streamCounts.Count(ctx, s.host.Engine, req, matches)
	case i < 0:
		return nil
	}
	return entries[i].sink.Count(ctx, req, matches)
}

// firstCount asks all others at once, and returns the first count that one has, or nil.
func firstCount(ctx context.Context, call *host.Call[sink.CountRequest, *sink.Count], req sink.CountRequest) *sink.Count {
	ctx, cancel := context.WithTimeout(ctx, nodePatience)
	defer cancel()
	for r := range call.AtEach(ctx, call.Others(), req) {
		if r.Err == nil && r.Answer != nil {
			return r.Answer
		}
	}
	return nil
}
