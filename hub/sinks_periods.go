package hub

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"petiole/hub/cluster/routes"
	"petiole/hub/fleet/registry"
	"petiole/hub/host/member"
	"petiole/hub/sinks/sink"
	"petiole/internal/fleet/completeness"
	"petiole/internal/nats/access/accounts"
)

// `hub reconcile` asks all nodes of all clusters for their sinks' periods, and prefers the answers of writers.

const (
	periodsService = "sinks.periods"
	nodePatience   = sink.DemandPatience + time.Second
)

var errSinksOff = errors.New("the node is starting or stopping")

// sinkBlock is one node's answer for a sink.
type sinkBlock struct {
	completeness.Block
	Writer bool `json:"writer,omitempty"`
	Idle   bool `json:"idle,omitempty"` // another cluster has the stream
}

func (b *sinkBlock) outranks(o *sinkBlock) bool {
	switch {
	case b.Writer != o.Writer:
		return b.Writer
	case b.Idle != o.Idle:
		return o.Idle
	}
	return b.Problem == "" || o.Problem != "" && len(b.Shops) > len(o.Shops)
}

func (s *sinks) servePeriods(member *member.Node) {
	serveSinks(member, periodsService, s.nodeBlocks, s.clusterBlocks)
}

// periods is the field Sinks of the service behind `hub reconcile`.
func (s *sinks) periods(ctx context.Context, req completeness.Request) (blocks []completeness.Block, silent map[string]string) {
	ctx, cancel := context.WithTimeout(ctx, nodePatience+time.Second)
	defer cancel()
	clusters, g := []string{""}, gatewayOf(s.node)
	if g != nil {
		clusters = append(clusters, g.Known()...)
	}
	best, failed := gatherBlocks(clusters, func(cluster string) ([]sinkBlock, error) {
		if cluster == "" {
			return s.clusterBlocks(ctx, req)
		}
		return routes.CallJSON[[]sinkBlock](ctx, g, cluster, periodsService, req)
	})
	for _, b := range best {
		blocks = append(blocks, b.Block)
	}
	silent = map[string]string{}
	for _, cluster := range failed {
		silent[cluster] = "its sinks do not answer: try again, or see `hub status`"
	}
	return blocks, silent
}

// clusterBlocks tolerates a silent node if others have answered for a sink, because all nodes should have the same.
func (s *sinks) clusterBlocks(ctx context.Context, req completeness.Request) ([]sinkBlock, error) {
	member := clusterNode(s.node)
	if member == nil {
		return s.nodeBlocks(ctx, req)
	}
	ctx, cancel := context.WithTimeout(ctx, nodePatience)
	defer cancel()
	nodes := append([]string{member.Mesh.Name()}, member.Mesh.PeerNames()...)
	best, failed := gatherBlocks(nodes, func(name string) ([]sinkBlock, error) {
		return routes.CallJSON[[]sinkBlock](ctx, member.Mesh, name, periodsService, req)
	})
	if len(best) == 0 && len(failed) > 0 {
		return nil, errors.New("node " + failed[0] + " does not answer")
	}
	return best, nil
}

func (s *sinks) nodeBlocks(ctx context.Context, req completeness.Request) ([]sinkBlock, error) {
	entries := s.list()
	if entries == nil && len(s.node.Config().Sinks) > 0 {
		return nil, errSinksOff
	}
	blocks, _ := gatherBlocks(entries, func(e sinkEntry) ([]sinkBlock, error) {
		if c := &e.config; cmp.Or(req.Stream, c.Stream) != c.Stream || !(&completeness.Block{Sink: c.Name, Table: c.Table}).HasSink(req.Sink) {
			return nil, nil
		}
		return []sinkBlock{e.block(ctx, req)}, nil
	})
	return blocks, nil
}

func (e *sinkEntry) block(ctx context.Context, req completeness.Request) sinkBlock {
	c, st := &e.config, e.status()
	b := completeness.Block{Account: cmp.Or(c.Account, accounts.Global), Stream: c.Stream, Sink: c.Name, Table: c.Table, Label: st.Destination, Problem: st.Error}
	if e.sink != nil {
		var all sink.Periods
		all, b.Problem = e.sink.Periods(ctx, req)
		if b.Problem == sink.LateProblem {
			b.Late = &completeness.Late{Sequence: e.status().Sequence}
		}
		b.Shops = all.Shops(registry.Matcher(cmp.Or(req.Pattern, "*"), all[req.Pattern] != nil), req.Interval)
	}
	return sinkBlock{b, st.Writer, st.Home != ""}
}

// gatherBlocks asks all sources at once, and returns the best answer for each sink.
func gatherBlocks[S any](sources []S, ask func(S) ([]sinkBlock, error)) (best []sinkBlock, failed []S) {
	type answer struct {
		blocks []sinkBlock
		err    error
	}
	var all []sinkBlock
	answers := askAll(sources, func(source S) answer {
		blocks, err := ask(source)
		return answer{blocks, err}
	})
	for i, a := range answers {
		if a.err != nil {
			failed = append(failed, sources[i])
		} else {
			all = append(all, a.blocks...)
		}
	}
	for _, b := range all {
		i := slices.IndexFunc(best, func(o sinkBlock) bool { return o.Account == b.Account && o.Stream == b.Stream && o.Sink == b.Sink })
		if i < 0 {
			best = append(best, b)
		} else if b.outranks(&best[i]) {
			best[i] = b
		}
	}
	return best, failed
}
