package sinks

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"petiole/hub/host"
	"petiole/hub/sinks/sink"
	"petiole/internal/config"
	"petiole/internal/nats/access/accounts"
)

// This file finds who else has the messages that an erasure overwrites, and who has yet to get them.

// otherCopies returns [erase.Table.Others] for a sink whose stream has these feeders.
func (s *Feature) otherCopies(c *config.Sink, feeders []string) (names []string) {
	related := slices.Clone(feeders)
	shared := func(name string) bool { return slices.Contains(feeders, name) }
	for st, cfg := range s.host.Streams().All() {
		if accounts.Short(st.Account) != c.Account || shared(st.Name) {
			continue
		}
		hasOrders := cfg.IsOrders() || cfg.IsReceipts() // an order may name the same person
		if hasOrders || slices.ContainsFunc(s.host.Streams().Feeders(st.Account, st.Name), shared) {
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
			names = append(names, Label(o))
		case o.IsTable() && !o.Remember: // the SQL may have changed its rows too
			names = append(names, fmt.Sprintf("stream %s (%s has `remember: false`)", o.Stream, Label(o)))
		}
	}
	names = append(names, s.deliveredCopies(c.Account, related)...)
	if s.host.Config().Joined() {
		names = append(names, "head office")
	}
	return names
}

// deliveredCopies names those who get the messages of the streams through `deliver`.
func (s *Feature) deliveredCopies(account string, streams []string) (names []string) {
	cfg := s.host.Config()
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
func (s *Feature) awaited(c *config.Sink, m sink.Erasable) string {
	entries := s.list()
	if entries == nil {
		return "the start of the sinks"
	}
	for _, e := range entries {
		sameStream := e.config.Account == c.Account && e.config.Stream == c.Stream
		if sameStream && (e.sink == nil || !e.sink.Passed(m.Seq)) {
			return Label(&e.config) + ", whose sink has not passed a message yet"
		}
	}
	return cmp.Or(awaitedBridge(s.host, c, m), awaitedExport(s.host, c, m))
}

// awaitedBridge names a bridge whose session has yet to get a message of the sink's stream, or returns "".
func awaitedBridge(h *host.Host, c *config.Sink, m sink.Erasable) string {
	bridges := bridgesFedBy(h.Config(), c.Account, c.Stream)
	st, ok := h.Engine.StreamOf(cmp.Or(c.Account, accounts.Global), c.Stream)
	if !ok || len(bridges) == 0 {
		return ""
	}
	if info := st.DeliverInfo(); info != nil && info.Delivered.Stream < m.Seq && info.NumPending > 0 {
		return "bridge " + bridges[0] + ", to which `deliver` has not passed a message yet"
	}
	return ""
}

// awaitedExport names an export of a site that has not delivered a message of the sink's stream, or returns "".
func awaitedExport(h *host.Host, c *config.Sink, m sink.Erasable) string {
	exported := cmp.Or(h.Config().Link.Account, accounts.Global)
	if !h.Config().Joined() || exported != cmp.Or(c.Account, accounts.Global) {
		return ""
	}
	r, ok := h.UplinkReport()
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
