package hub

import (
	"cmp"
	"slices"

	"petiole/hub/sink"
	"petiole/internal/access/accounts"
	"petiole/internal/app"
	"petiole/internal/jetstream"
)

// needsOrigin returns the function that reports whether exports to a stream get origin headers. At a site all do, because
// any stream may come to feed a sink of head office.
func needsOrigin(n *app.Node, running []sinkEntry) func(*jetstream.Stream) bool {
	feeds := feedsSink(n, running)
	return func(st *jetstream.Stream) bool { return n.Config().Uplink != nil || feeds(st) }
}

// feedsSink returns the function that reports whether a stream's messages reach a sink of n, or have
// ever done so: sinks, mirrors and sources may come back. running are the sinks whose memos still change.
func feedsSink(n *app.Node, running []sinkEntry) func(*jetstream.Stream) bool {
	known := sink.Memos(n.Config().JetStream.StoreDir)
	for _, c := range n.Config().Sinks {
		if !slices.ContainsFunc(known, func(m sink.Memo) bool { return m.Account == c.Account && m.Stream == c.Stream }) {
			known = append(known, sink.Memo{Account: c.Account, Stream: c.Stream})
		}
	}
	for _, c := range n.Config().Deliver { // a deliverer needs the edge's name and time too
		known = append(known, sink.Memo{Account: c.Account, Stream: c.Stream})
	}
	return func(st *jetstream.Stream) bool {
		inAccount := func(m sink.Memo) bool { return cmp.Or(m.Account, accounts.Global) == st.Account() }
		fed := func(m sink.Memo) bool { return inAccount(m) && slices.Contains(m.Feeders, st.Name()) }
		feeds := func(m sink.Memo) bool {
			return inAccount(m) && slices.Contains(streamsOf(n).Feeders(m.Account, m.Stream), st.Name())
		}
		return slices.ContainsFunc(running, func(e sinkEntry) bool { return e.sink != nil && fed(e.sink.Memo()) }) ||
			slices.ContainsFunc(known, fed) || slices.ContainsFunc(known, feeds)
	}
}
