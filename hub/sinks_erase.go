package hub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"petiole/hub/cluster/peering"
	"petiole/hub/cluster/routes"
	"petiole/hub/fleet/registry"
	"petiole/hub/host/member"
	"petiole/hub/sinks/erase"
	"petiole/hub/sinks/sink"
	"petiole/internal/config"
	"petiole/internal/nats/access/accounts"
	"petiole/node"
	"petiole/node/ops/admin"
)

// `hub erase` asks all nodes of all clusters, and prefers the answers of writers.

const eraseService = "sinks.erase"

// tableAnswer is one node's answer for a sink.
type tableAnswer struct {
	erase.Table
	Writer bool `json:"writer,omitempty"`
}

func (t *tableAnswer) sameSink(o tableAnswer) bool {
	return o.Account == t.Account && o.Stream == t.Stream && o.Sink == t.Sink
}

// eraseAnswer is the answer of a node, or of several.
type eraseAnswer struct {
	Tables []tableAnswer `json:"tables,omitempty"`
	Silent []string      `json:"silent,omitempty"`
}

func (a *eraseAnswer) add(more eraseAnswer) {
	a.Silent = append(a.Silent, more.Silent...)
	for _, t := range more.Tables {
		i := slices.IndexFunc(a.Tables, t.sameSink)
		if i < 0 {
			a.Tables = append(a.Tables, t)
		} else if t.Writer {
			a.Tables[i] = t
		}
	}
}

// gatherErasures runs all questions at once, and joins their answers in order.
func gatherErasures(questions []func() eraseAnswer) (all eraseAnswer) {
	for _, a := range askAll(questions, func(ask func() eraseAnswer) eraseAnswer { return ask() }) {
		all.add(a)
	}
	return all
}

func (s *sinks) serveErasures(member *member.Node) {
	serveSinks(member, eraseService, infallible(s.nodeErase), infallible(s.clusterErase))
}

// erase is [erase.Service.Sinks].
func (s *sinks) erase(ctx context.Context, req sink.EraseRequest) erase.Answer {
	ctx, cancel := context.WithTimeout(ctx, sink.ErasePatience+2*time.Second)
	defer cancel()
	questions := []func() eraseAnswer{func() eraseAnswer { return s.clusterErase(ctx, req) }}
	if g := gatewayOf(s.node); g != nil {
		for _, cluster := range g.Known() {
			questions = append(questions, func() eraseAnswer { return callErase(ctx, g, "cluster", cluster, req) })
		}
	}
	all := gatherErasures(questions)
	a := erase.Answer{Silent: all.Silent}
	for _, t := range all.Tables {
		a.Tables = append(a.Tables, t.Table)
	}
	return a
}

// clusterErase tolerates a silent node if others have answered for a sink, because all nodes should have the same.
func (s *sinks) clusterErase(ctx context.Context, req sink.EraseRequest) eraseAnswer {
	ctx, cancel := context.WithTimeout(ctx, sink.ErasePatience+time.Second)
	defer cancel()
	questions := []func() eraseAnswer{func() eraseAnswer { return s.nodeErase(ctx, req) }}
	if member := clusterNode(s.node); member != nil {
		for _, name := range member.Mesh.PeerNames() {
			questions = append(questions, func() eraseAnswer { return callErase(ctx, member.Mesh, "node", name, req) })
		}
	}
	a := gatherErasures(questions)
	if len(a.Tables) > 0 {
		a.Silent = nil
	}
	return a
}

// callErase asks a node or a cluster. One that lacks the service has no sink into a table.
func callErase(ctx context.Context, via routes.Caller, kind, peer string, req sink.EraseRequest) eraseAnswer {
	a, err := routes.CallJSON[eraseAnswer](ctx, via, peer, eraseService, req)
	if err != nil && !errors.Is(err, peering.ErrNoService) {
		return eraseAnswer{Silent: []string{kind + " " + peer}}
	}
	return a
}

func (s *sinks) nodeErase(ctx context.Context, req sink.EraseRequest) eraseAnswer {
	entries := s.list()
	if entries == nil && len(s.node.Config().Sinks) > 0 {
		return eraseAnswer{Silent: []string{"a node that is starting or stopping"}}
	}
	var questions []func() eraseAnswer
	for _, e := range entries {
		if e.config.Remember {
			questions = append(questions, func() eraseAnswer { return eraseAnswer{Tables: []tableAnswer{s.tableErase(ctx, &e, req)}} })
		}
	}
	return gatherErasures(questions)
}

func (s *sinks) tableErase(ctx context.Context, e *sinkEntry, req sink.EraseRequest) tableAnswer {
	c := &e.config
	t := erase.Table{Account: cmp.Or(c.Account, accounts.Global), Stream: c.Stream, Sink: c.Name, Label: destinationLabel(c)}
	var state *sink.Erasure
	if e.sink != nil {
		state = e.sink.Erase(ctx, req)
	}
	if state == nil {
		t.Problem = cmp.Or(e.status().Error, "the stream's leader does not answer for this sink: see `hub status`, and give all nodes the same `sinks`")
		return tableAnswer{Table: t}
	}
	t.Erasure, t.Feeders = *state, streamsOf(s.node).Feeders(c.Account, c.Stream)
	t.Others = s.otherCopies(c, t.Feeders)
	return tableAnswer{t, true}
}

// otherCopies returns [erase.Table.Others] for a sink whose stream has these feeders.
func (s *sinks) otherCopies(c *config.Sink, feeders []string) (names []string) {
	related := slices.Clone(feeders)
	shared := func(name string) bool { return slices.Contains(feeders, name) }
	for _, st := range streamNames(s.node) {
		if st.Account != c.Account || shared(st.Name) {
			continue
		}
		cfg := streamsOf(s.node).Config(cmp.Or(st.Account, accounts.Global), st.Name)
		hasOrders := cfg != nil && (cfg.IsOrders() || cfg.IsReceipts()) // an order may name the same person
		if hasOrders || slices.ContainsFunc(streamsOf(s.node).Feeders(st.Account, st.Name), shared) {
			related = append(related, st.Name)
		}
	}
	for _, name := range slices.Sorted(slices.Values(related[1:])) {
		names = append(names, "stream "+name)
	}
	for _, e := range s.list() {
		o := &e.config
		switch {
		case *o == *c, o.Account != c.Account:
		case slices.Contains(related, o.Stream):
			names = append(names, destinationLabel(o))
		case o.Postgres != "" && !o.Remember: // the SQL may have changed its rows too
			names = append(names, fmt.Sprintf("stream %s (%s has `remember: false`)", o.Stream, destinationLabel(o)))
		}
	}
	names = append(names, s.deliveredCopies(c.Account, related)...)
	if s.node.Config().Joined() {
		names = append(names, "head office")
	}
	return names
}

// deliveredCopies names those who get the messages of the streams through `deliver`.
func (s *sinks) deliveredCopies(account string, streams []string) (names []string) {
	cfg := s.node.Config()
	if !slices.ContainsFunc(streams, func(stream string) bool { return cfg.Deliver.Overlaps(account, stream, ">") }) {
		return nil
	}
	for _, bridge := range bridgesFedBy(cfg, account, streams...) {
		names = append(names, "the broker of bridge "+bridge+" (a resent journal or a restored hub would reach it again)")
	}
	return append(names, "the hub's subscribers")
}

// bridgesFedBy names the bridges that get messages of the streams through `deliver`.
func bridgesFedBy(cfg *config.Config, account string, streams ...string) (names []string) {
	delivered := func(pattern string) bool {
		return slices.ContainsFunc(streams, func(stream string) bool { return cfg.Deliver.Overlaps(account, stream, pattern) })
	}
	for _, b := range cfg.BridgesOf(account) {
		if slices.ContainsFunc(config.FilterSubjects(b.Out...), delivered) {
			names = append(names, b.Name)
		}
	}
	return names
}

// awaited is [sink.Options.Awaited] for the sink c.
func (s *sinks) awaited(c *config.Sink, m sink.Erasable) string {
	entries := s.list()
	if entries == nil {
		return "the start of the sinks"
	}
	for _, e := range entries {
		sameStream := e.config.Account == c.Account && e.config.Stream == c.Stream
		if sameStream && (e.sink == nil || !e.sink.Passed(m.Seq)) {
			return destinationLabel(&e.config) + ", whose sink has not passed a message yet"
		}
	}
	return cmp.Or(awaitedBridge(s.node, c, m), awaitedExport(s.node, c, m))
}

// awaitedBridge names a bridge whose session has yet to get a message of the sink's stream, or returns "".
func awaitedBridge(n *node.Node, c *config.Sink, m sink.Erasable) string {
	bridges := bridgesFedBy(n.Config(), c.Account, c.Stream)
	st, ok := n.Engine.StreamOf(cmp.Or(c.Account, accounts.Global), c.Stream)
	if !ok || len(bridges) == 0 {
		return ""
	}
	if info := st.DeliverInfo(); info != nil && info.Delivered.Stream < m.Seq && info.NumPending > 0 {
		return "bridge " + bridges[0] + ", to which `deliver` has not passed a message yet"
	}
	return ""
}

// awaitedExport names an export of a site that has not delivered a message of the sink's stream, or returns "".
func awaitedExport(n *node.Node, c *config.Sink, m sink.Erasable) string {
	exported := cmp.Or(n.Config().Link.Account, accounts.Global)
	if !n.Config().Joined() || exported != cmp.Or(c.Account, accounts.Global) {
		return ""
	}
	r, ok := n.UplinkReport()
	if !ok {
		return "the link to head office, which has not started"
	}
	later := m.Stored.Add(time.Second) // the report's times are estimates
	for _, x := range r.Edges[0].Exports {
		if x.Stream == c.Stream && x.Waiting > 0 && !x.Oldest.After(later) {
			return "the export to " + x.To + ", which has not delivered a message yet"
		}
	}
	return ""
}

// erasureHistory is the [sink.History] of one sink.
type erasureHistory struct {
	node *node.Node
	sink *config.Sink
}

func (h erasureHistory) Erasures() map[string]uint64 {
	if registry := registryOf(h.node); registry != nil {
		return registry.Erasures(h.sink.Account, h.sink.Name)
	}
	return nil
}

func (h erasureHistory) Record(reason string, rows uint64, by admin.Caller) error {
	reg := registryOf(h.node)
	if reg == nil {
		return errSinksOff
	}
	e := registry.Erasure{Account: h.sink.Account, Sink: h.sink.Name, Reason: reason, Rows: rows}
	return reg.RecordErasure(e, destinationLabel(h.sink), by)
}
