package hub

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"petiole/hub/devices"
	"petiole/hub/node"
	"petiole/hub/sink"
	"petiole/internal/access/accounts"
	"petiole/internal/escape"
)

// `hub reconcile --count` asks all nodes of all clusters. Only the stream's leader answers with a count.

const countService = "sinks.count"

type peerCall func(ctx context.Context, peer, service string, request []byte) ([]byte, error)

// serveCounts must run before the mesh and the gateway start.
func (s *sinks) serveCounts(member *node.Node) {
	serve := func(answer func(context.Context, sink.CountRequest) *sink.Count) func(context.Context, string, []byte) ([]byte, error) {
		return func(ctx context.Context, _ string, request []byte) ([]byte, error) {
			var req sink.CountRequest
			if err := json.Unmarshal(request, &req); err != nil {
				return nil, err
			}
			return json.Marshal(answer(ctx, req))
		}
	}
	member.Mesh.Serve(countService, serve(s.nodeCount))
	if member.Gateway != nil {
		member.Gateway.Serve(countService, serve(s.clusterCount))
	}
}

// count is the field Count of the service behind `hub reconcile`.
func (s *sinks) count(ctx context.Context, req sink.CountRequest) *sink.Count {
	c := s.clusterCount(ctx, req)
	if g := gatewayOf(s.node); c == nil && g != nil {
		c = firstCount(ctx, g.Call, g.Known(), req)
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
	var peers []string
	for _, p := range member.Mesh.Peers() {
		peers = append(peers, p.Name)
	}
	return firstCount(ctx, member.Mesh.Call, peers, req)
}

func (s *sinks) nodeCount(ctx context.Context, req sink.CountRequest) *sink.Count {
	entries := s.list()
	matches := devices.Matcher(cmp.Or(req.Pattern, "*"), req.Exact)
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
func firstCount(ctx context.Context, call peerCall, peers []string, req sink.CountRequest) *sink.Count {
	ctx, cancel := context.WithTimeout(ctx, nodePatience)
	defer cancel()
	request, _ := json.Marshal(req) // the peer refuses an empty request
	answers := make(chan *sink.Count, len(peers))
	for _, peer := range peers {
		go func() {
			var c *sink.Count
			if doc, err := call(ctx, peer, countService, request); err != nil || json.Unmarshal(doc, &c) != nil {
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
