package feed

import (
	"slices"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

func indexOf(epochs []command.Epoch, id uint64) int {
	return slices.IndexFunc(epochs, func(e command.Epoch) bool { return e.ID == id })
}

// valid reports whether the edge can continue from the position in its request w. It cannot if the
// hub's stream, whose state is st, was recreated or was restored to a point before that position.
func valid(w *want, origin string, epochs []command.Epoch, st *storage.State) bool {
	if w.Origin == "" && w.Epoch == 0 {
		return w.Through <= st.Last
	}
	if w.Origin != origin {
		return false
	}
	if w.Epoch == 0 { // the position has no epoch because it was reached by reading through a consumer, so only sequences can be compared
		return w.Through <= st.Last
	}
	i := indexOf(epochs, w.Epoch)
	if i < 0 {
		return false
	}
	end := command.Epoch{Version: command.Version(st), Last: st.Last}
	if i+1 < len(epochs) && !planted(noEpoch) {
		end = epochs[i+1]
	}
	if !w.Import || planted(byLast) { // compare only sequences: a mirror or source ignores removals at the hub, so a restore that undoes removals does not affect it
		return w.Through <= end.Last
	}
	return w.Through <= end.Last && !command.Newer(w.Version, end.Version)
}

// shared returns the last sequence up to which the edge's copy and the hub's stream have the same
// history, or 0 if they share none. An epoch is a period in which one hub node serves the stream
// without interruption. shared finds the newest epoch that is in both lists, and returns the lower
// of the two sequences at which it ends. The edge's last epoch ends at through, and the hub's at
// last.
func shared(own []command.Epoch, through uint64, hubs []command.Epoch, last uint64) uint64 {
	end := func(list []command.Epoch, i int, last uint64) uint64 {
		if i+1 < len(list) {
			return min(list[i+1].Last, last)
		}
		return last
	}
	for i := len(own) - 1; i >= 0; i-- {
		if k := indexOf(hubs, own[i].ID); k >= 0 {
			return min(end(own, i, through), end(hubs, k, last))
		}
	}
	return 0
}
