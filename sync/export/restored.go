package export

import (
	"math"
	"slices"

	"petiole/internal/jetstream/command"
	"petiole/sync/frame"
)

// Descendant is a Source that may have been restored from a stream's backup.
type Descendant interface {
	Lineage() *command.Lineage
}

// SkipRestored moves the beginning of an export past the messages that the hub has from the stream
// that was backed up. Call it before [Resume] if the hub has no position of this export. others are
// the hub's positions of the edge's other streams.
//
// A restored stream has a UID and a position of its own, so that one backup may be restored in many
// places. Only the store that has exported the former stream knows that the hub's position stands for
// the messages in the backup.
func SkipRestored(st *State, src Source, states StateStore, to string, others []frame.OtherStream) {
	restored, ok := src.(Descendant)
	if !ok {
		return
	}
	shared, origin := uint64(math.MaxUint64), uint64(0)
	for _, r := range slices.Backward(restored.Lineage().Restores) {
		shared = min(shared, r.Last)
		b, err := states.Get(Key(r.UID, to))
		if err != nil || b == nil {
			continue
		}
		former, err := DecodeState(b)
		if err != nil || former.Regressions > 0 { // the hub may have other messages under these sequences
			continue
		}
		origin = max(origin, 1)
		if i := slices.IndexFunc(others, func(o frame.OtherStream) bool { return o.UID == r.UID }); i >= 0 {
			origin = max(origin, min(others[i].Through, shared)+1)
		}
	}
	if origin > 0 { // this may move it back: the hub may have lost the former stream's messages since
		st.Origin = origin
	}
}
