package export

import (
	"math"
	"slices"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/jetstream/history"
)

// A stream that is restored from its own backup has a new UID, and positions refer to other streams. Exports
// and rules record the epochs of each stream that they read, and these show which sequences mean the same.

// forRules takes the place of the target in the rules' records, because one rule may continue another.
const forRules = ""

// epochsKey names the record of [jetstream.Stream.Epochs].
func epochsKey(uid exportdata.UID, to string) string { return "epochs/" + Key(uid, to) }

// epochSource is a Source with the methods of a [jetstream.Stream] for epochs.
type epochSource interface {
	Epochs() (history.List, error)
	BeginEpoch(after uint64) error
}

var _ epochSource = (*jetstream.Stream)(nil)

// withEpochs returns src if its epochs matter. A mirror's sequences are its origin's, and a stream in
// memory has no backups.
func withEpochs(src Source) (epochSource, bool) {
	st, ok := src.(epochSource)
	return st, ok && !isMirror(src) && !InMemory(src)
}

// NoteEpochs records the epochs of src, so that they outlive it. Call it before the export sends.
func NoteEpochs(src Source, states StateStore, to string) error {
	st, ok := withEpochs(src)
	if !ok {
		return nil
	}
	list, err := st.Epochs()
	if err != nil {
		return err
	}
	return putChanged(states, epochsKey(src.UID(), to), command.AppendEpochs(nil, list))
}

// BeginEpoch gives the messages of src after a sequence an epoch of their own, and records it. A process
// that has gone back has stored them under the epoch of other messages.
func BeginEpoch(src Source, after uint64, states StateStore, to string) error {
	st, ok := withEpochs(src)
	if !ok {
		return nil
	}
	if err := st.BeginEpoch(after); err != nil {
		return err
	}
	return NoteEpochs(src, states, to)
}

func notedEpochs(states StateStore, uid exportdata.UID, to string) history.List {
	record, _ := states.Get(epochsKey(uid, to)) // a damaged record counts as none
	return history.DecodeList(record)
}

// restoresOf returns the restores of src from backups of that stream alone, oldest first.
func restoresOf(src Source) []command.Restore {
	if d, ok := src.(Descendant); ok {
		return d.Lineage().Restores
	}
	return nil
}

// inherited returns the last sequence that src has from the stream uid, or 0. That stream may have gone back
// since the backup, so this is only an upper bound of what they share.
func inherited(src Source, uid exportdata.UID) uint64 {
	last := uint64(math.MaxUint64)
	for _, r := range slices.Backward(restoresOf(src)) {
		last = min(last, r.Last)
		if r.UID == uid {
			return last
		}
	}
	return 0
}

// sharedWith returns how much of the backup of src a reader has passed who has read the stream uid up to through.
func sharedWith(src Source, uid exportdata.UID, through uint64, states StateStore, to string) history.Result {
	restores := restoresOf(src)
	if len(restores) == 0 {
		return history.Result{}
	}
	theirs, most := notedEpochs(states, uid, to), min(through, inherited(src, uid))
	if len(theirs) == 0 { // it is a mirror, or only an earlier release has read it
		return history.Result{Through: most}
	}
	shared := history.Shared(theirs.Through(through), notedEpochs(states, src.UID(), to), restores[len(restores)-1].Last)
	if older := min(most, theirs[0].Last); to == forRules && !shared.Related && older > 0 { // stored readings may have no epochs
		return history.Result{Through: older}
	}
	return shared
}
