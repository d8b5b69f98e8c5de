package imports

import (
	"math"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/history"
	"petiole/internal/jetstream/origin"
	"petiole/storage"
)

// valid reports whether the edge can continue from the position in its request w. It cannot if the
// hub's stream, whose state is st, was recreated or was restored to a point before that position.
func valid(w *want, identity string, epochs history.List, st *storage.State) bool {
	if w.Origin == "" && w.Epoch == 0 {
		return w.Through <= st.Last
	}
	if w.Origin != identity {
		return false
	}
	if w.Epoch == 0 { // the position has no epoch because it was reached by reading through a consumer, so only sequences can be compared
		return w.Through <= st.Last
	}
	i := epochs.Index(w.Epoch)
	if i < 0 {
		return false
	}
	end := command.Epoch{Version: command.Version(st), Last: st.Last}
	if i+1 < len(epochs) {
		end = epochs[i+1]
	}
	if !w.Import { // compare only sequences: a mirror or source ignores removals at the hub, so a restore that undoes removals does not affect it
		return w.Through <= end.Last
	}
	return w.Through <= end.Last && !command.Newer(w.Version, end.Version)
}

// checkGrant returns [origin.DivergedError] unless a mirror or a source continues at its position. known has
// the epochs that it has stored, and epochs those of the hub's stream.
func checkGrant(req *origin.Request, known history.List, g *grant, epochs history.List) error {
	pos := req.Position
	c := origin.Contact{
		Position: pos,
		Read:     known,
		Seen:     req.Seen(),
		Identity: g.Origin,
		Epochs:   epochs,
		Last:     g.Last,
	}
	shared := history.Shared(known.Through(pos.Through), epochs, g.Last)
	switch {
	case g.Valid:
		c.Checked, c.Witness = pos.Through, math.MaxUint64
	case shared.Related:
		c.Checked = shared.Through
	case g.Origin == pos.Origin && len(known) == 0 && g.Shared == 0:
		c.Checked = min(pos.Through, g.Last)
	default:
		c.Checked = min(pos.Through, g.Shared)
		if g.Shared == pos.Newest.Seq {
			c.Witness = g.Shared
		}
	}
	through, doubtful := c.Resume()
	if g.Valid && through == pos.Through {
		return nil
	}
	resume := command.CopyPosition{Origin: g.Origin, Through: through, Epoch: epochs[len(epochs)-1].ID}
	return &origin.DivergedError{Resume: resume, Epochs: epochs, Doubtful: doubtful}
}

// sharedFormer is like [history.Shared] for a history that the import has left. is has the messages of the
// rebuilt import, and identity and epochs are those of the hub's stream.
func sharedFormer(was *api.FormerImport, is storage.Store, identity string, epochs history.List) uint64 {
	read := history.DecodeList(was.Epochs).Through(was.Through)
	if shared := history.Shared(read, epochs, is.State().Last); shared.Related {
		return shared.Through
	}
	m, err := is.Load(was.First)
	sameFirst := err == nil && m.Time == was.FirstTime
	if was.Origin != identity && !sameFirst {
		return 0
	}
	return min(was.Through, max(is.SeqAtTime(was.LastTime+1), 1)-1)
}

// returning reports whether a hidden import that ends at last is still inside one of the former histories.
// shared has the results of sharedFormer. Readers skip only what the import has when it takes over, so
// they would get the rest of that history again.
func returning(former []api.FormerImport, shared []uint64, last uint64) bool {
	for i, through := range shared {
		if through >= last && last < former[i].Through {
			return true
		}
	}
	return false
}
