package tracker

import (
	"slices"
	"time"

	"petiole/internal/fleet/completeness"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/access/accounts"
)

// followMoves moves the completeness logs of each stream that `storage move` has given to another account. That command
// needs a stopped single hub. The caller holds bs.mu.
func (bs *completenessLogs) followMoves(now time.Time) {
	if bs.o.Inspect != nil {
		return
	}
	byStream := map[accounts.StreamID][]*completeness.Log{}
	for b := range bs.all {
		byStream[streamOf(b)] = append(byStream[streamOf(b)], b)
	}
	byName := map[string][]*jetstream.Stream{}
	for _, st := range bs.t.o.Engine.Streams() {
		byName[st.Name()] = append(byName[st.Name()], st)
	}
	for _, st := range bs.t.o.Engine.OfflineStreams() { // it may be the original of a copy in another account
		delete(byName, st.Name)
	}
	for at, list := range byStream {
		marked := slices.DeleteFunc(slices.Clone(byName[at.Name]), func(st *jetstream.Stream) bool { return !hasWatermarks(st, list) })
		if len(marked) == 1 && marked[0].Account() != at.Account {
			bs.move(now, list, marked[0].Account())
		}
	}
}

// hasWatermarks reports whether any of the completeness logs has a watermark in a stream's history.
func hasWatermarks(st *jetstream.Stream, list []*completeness.Log) bool {
	return slices.ContainsFunc(st.AppliedEpochs(), func(e command.Epoch) bool {
		return slices.ContainsFunc(list, func(b *completeness.Log) bool { return b.MarkedIn(e.ID) })
	})
}

// move gives completeness logs to an account. A new completeness log is saved before the old one is deleted, because it has never been written.
func (bs *completenessLogs) move(now time.Time, list []*completeness.Log, account string) {
	for _, b := range list {
		if to := (shop{account, b.Edge}); bs.find(to, b.Stream) == nil {
			b.MoveTo(now, bs.add(to, b.Stream))
			continue
		}
		bs.t.log.Warn("a stream has moved to an account that already has periods of this edge; `hub reconcile` lists the earlier ones under the old account",
			"stream", b.Stream, "edge", b.Edge, "from", b.Account, "to", account)
	}
}
