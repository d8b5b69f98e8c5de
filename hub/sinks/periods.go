package sinks

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/hub/host"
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

// Periods returns a block for each matching sink that has periods, and why clusters have not answered.
func (s *Feature) Periods(ctx context.Context, req completeness.Request) (blocks []completeness.Block, silent map[string]string) {
	ctx, cancel := context.WithTimeout(ctx, nodePatience+time.Second)
	defer cancel()
	best, failed := gatherBlocks(s.blocks.clusters.AtAll(ctx, req))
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
func (s *Feature) clusterBlocks(ctx context.Context, req completeness.Request) ([]sinkBlock, error) {
	ctx, cancel := context.WithTimeout(ctx, nodePatience)
	defer cancel()
	best, failed := gatherBlocks(s.blocks.nodes.AtAll(ctx, req))
	if len(best) == 0 && len(failed) > 0 {
		return nil, errors.New("node " + cmp.Or(failed[0], s.host.Broker.Name()) + " does not answer")
	}
	return best, nil
}

func (s *Feature) nodeBlocks(ctx context.Context, req completeness.Request) ([]sinkBlock, error) {
	entries := s.list()
	if entries == nil && len(s.host.Config().Sinks) > 0 {
		return nil, errSinksOff
	}
	unwanted := func(e entry) bool {
		c := &e.config
		return cmp.Or(req.Stream, c.Stream) != c.Stream || !(&completeness.Block{Sink: c.Name, Table: c.Table}).HasSink(req.Sink)
	}
	wanted := slices.DeleteFunc(slices.Clone(entries), unwanted)
	return host.Concurrently(wanted, func(e entry) sinkBlock { return e.block(ctx, req) }), nil
}

func (e *entry) block(ctx context.Context, req completeness.Request) sinkBlock {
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

// gatherBlocks returns the best answer for each sink, and those who have not answered.
func gatherBlocks(replies []host.Reply[[]sinkBlock]) (best []sinkBlock, failed []string) {
	var all []sinkBlock
	for _, r := range replies {
		if r.Err != nil {
			failed = append(failed, r.From)
		} else {
			all = append(all, r.Answer...)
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
