package feed

import (
	"slices"

	"petiole/internal/jetstream/command"
	"petiole/storage"
)

func indexOf(epochs []command.Epoch, id uint64) int {
	return slices.IndexFunc(epochs, func(e command.Epoch) bool { return e.ID == id })
}

// valid reports whether a stream in state st still has the history up to a copy's position.
func valid(w *want, origin string, epochs []command.Epoch, st *storage.State) bool {
	if w.Origin == "" && w.Epoch == 0 {
		return w.Through <= st.Last
	}
	if w.Origin != origin {
		return false
	}
	if w.Epoch == 0 { // the position is the consumer feed's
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
	if !w.Import || planted(byLast) { // a mirror or source ignores removals, so it has lost nothing if they are undone
		return w.Through <= end.Last
	}
	return w.Through <= end.Last && !command.Newer(w.Version, end.Version)
}

// shared returns the last sequence up to which a copy has the hub's history. That is the earlier end
// of the newest epoch that both know, or 0. through and last end the newest epoch of each.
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
