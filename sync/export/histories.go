package export

import (
	"cmp"
	"math"
	"slices"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/command"
	"petiole/internal/varint"
	"petiole/sync/frame"
)

// A restore of the whole store makes a stream use sequences again. If the hub lacked the messages that the
// restore has removed, the export simply continues. A stream's backup may still have those messages, and
// the hub's position then stands for others. The stream's epochs show where the two have parted, also after
// a disk image. They begin when the export first finds the stream; before that, only the store's list of
// restores shows it.

// historiesKey names the record of [jetstream.Stream.Histories].
func historiesKey(uid frame.UID, to string) string { return "histories/" + Key(uid, to) }

// NoteHistories records the restores of the store that src has been through. Call it before the export sends.
func NoteHistories(src Source, states StateStore, to string) error {
	st, ok := src.(*jetstream.Stream)
	if !ok {
		return nil
	}
	l := command.Lineage{Restores: st.Histories()}
	if len(l.Restores) == 1 {
		return nil
	}
	return putChanged(states, historiesKey(src.UID(), to), l.AppendTo(nil))
}

// keptOf returns the last sequence that has kept its meaning in the former stream, since the backup of r was made.
func keptOf(states StateStore, r command.Restore, to string) uint64 {
	b, err := states.Get(historiesKey(r.UID, to))
	if err == nil && b == nil {
		return math.MaxUint64
	}
	in := varint.NewReader(b)
	list := command.ReadLineage(&in).Restores
	if err != nil || in.Failed() || len(list) == 0 {
		return 0
	}
	own := slices.IndexFunc(list, func(h command.Restore) bool { return h.Identity == r.Identity })
	return lowestLast(list[max(own, 0):])
}

func lowestLast(list []command.Restore) uint64 {
	return slices.MinFunc(list, func(x, y command.Restore) int { return cmp.Compare(x.Last, y.Last) }).Last
}

// epochsKey names the record of [jetstream.Stream.Epochs].
func epochsKey(uid frame.UID, to string) string { return "epochs/" + Key(uid, to) }

// withEpochs returns src if its epochs matter. A mirror's sequences are its origin's, and a stream in
// memory has no backups.
func withEpochs(src Source) (*jetstream.Stream, bool) {
	st, ok := src.(*jetstream.Stream)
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

// sharedByEpochs returns the last sequence up to which the streams a and b may have the same history.
func sharedByEpochs(states StateStore, a, b frame.UID, to string) uint64 {
	epochs := func(uid frame.UID) []command.Epoch {
		record, _ := states.Get(epochsKey(uid, to))
		in := varint.NewReader(record)
		return command.ReadEpochs(&in)
	}
	theirs := epochs(b)
	if len(theirs) == 0 { // only an earlier release has exported b
		return math.MaxUint64
	}
	if shared, found := command.Shared(epochs(a), math.MaxUint64, theirs, math.MaxUint64); found {
		return shared
	}
	return theirs[0].Last // a has nothing from an epoch that it does not know
}
