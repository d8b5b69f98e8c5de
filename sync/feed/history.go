package feed

import (
	"bytes"
	"fmt"
	"slices"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/requests"
	"petiole/internal/varint"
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
	if i+1 < len(epochs) {
		end = epochs[i+1]
	}
	if !w.Import { // compare only sequences: a mirror or source ignores removals at the hub, so a restore that undoes removals does not affect it
		return w.Through <= end.Last
	}
	return w.Through <= end.Last && !command.Newer(w.Version, end.Version)
}

// sharedMessages is like [command.Shared] for a stream from a backup that has no epochs. It compares the
// messages of the old import and the new one, and returns the last sequence at which they agree
// before they first differ. A message's timestamp tells it from any other.
func sharedMessages(was, is storage.Store) (through uint64, _ error) {
	st := was.State()
	err := is.Range(st.First, func(m storage.Message) bool {
		old, err := was.Load(m.Seq)
		if err != nil { // the old import had another filter, or the hub had removed the message
			return m.Seq < st.Last
		}
		same := old.Time == m.Time && old.Subject == m.Subject && bytes.Equal(old.Data, m.Data)
		if same {
			through = m.Seq
		}
		return same
	})
	return through, err
}

// sharedFormer is like [command.Shared] for a history that the import has left. is has the messages of the
// rebuilt import, and origin and epochs are those of the hub's stream.
func sharedFormer(was *api.FormerImport, is storage.Store, origin string, epochs []command.Epoch) uint64 {
	r := varint.NewReader(was.Epochs)
	if through, found := command.Shared(command.ReadEpochs(&r), was.Through, epochs, is.State().Last); found {
		return through
	}
	if m, err := is.Load(was.First); was.Origin != origin && (err != nil || m.Time != was.FirstTime) {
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

// sharedByTime is like [command.Shared] for a mirror or a source, whose newest message has the mark newest.
// If the hub's stream has another identity, only that very message proves a common history.
func sharedByTime(store storage.Store, l *command.Lineage, newest command.CopyMark, sameOrigin bool) uint64 {
	if m, err := store.Load(newest.Seq); err == nil && m.Time == newest.Time {
		return newest.Seq
	}
	if !sameOrigin {
		return 0
	}
	if through, restored := requests.Restored(fmt.Append(nil, newest.Seq, newest.Time), store, l); restored {
		return through
	}
	return min(newest.Seq, max(store.SeqAtTime(newest.Time+1), 1)-1)
}
