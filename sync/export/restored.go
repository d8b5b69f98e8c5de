package export

import (
	"bytes"
	"errors"
	"slices"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/sync/frame"
)

// Descendant is a Source that may have been restored from a stream's backup.
type Descendant interface {
	Lineage() *command.Lineage
}

// Predecessors knows the streams that an export has sent before its present one. [Ledger] implements it.
type Predecessors interface {
	Holes(uid exportdata.UID) Holes
	Replaces(uid exportdata.UID) bool
}

// AskPosition asks the hub for the whole position of a former stream.
type AskPosition func(exportdata.UID) (frame.Position, error)

// confirm returns how far the hub is known to have the last history of a stream that went back while it was
// exported. A sequence alone does not say to which history a position belongs, but its incarnation does.
func (ask AskPosition) confirm(uid exportdata.UID, sent *State) (through uint64, confirmed bool, _ error) {
	hub, err := ask(uid)
	switch _, refused := errors.AsType[*frame.Error](err); {
	case refused: // the export goes on without this proof
	case err != nil:
		return 0, false, err
	case hub.Incarnation == sent.Incarnation:
		return hub.Through, true, nil
	case prior(hub) == sent.Prior: // the last incarnation has sent nothing, and began where both agreed
		return min(hub.Through, sent.Base-1), true, nil
	}
	return 0, false, nil
}

// SkipRestored moves the beginning of an export past the messages that the hub has from the stream
// that was backed up. Call it before [Resume] if the hub has no position of this export. others are
// the hub's positions of the edge's other streams.
//
// A restored stream has a UID and a position of its own, so that one backup may be restored in many
// places. Only the store that has exported the former stream knows that the hub's position stands for
// the messages in the backup. SkipRestored returns what else the hub has from the former streams.
func SkipRestored(st *State, src Source, states StateStore, to string, others []frame.OtherStream, ask AskPosition, before Predecessors) (o Overlap, _ error) {
	exported := false
	for _, r := range slices.Backward(restoresOf(src)) {
		if former, ok := formerState(states, r.UID, to); ok {
			o.Former, o.Alone, exported = append(o.Former, r.UID), true, exported || former.Regressions == 0
		}
	}
	var relatives []relative
	var proven []stretch
	for _, other := range others {
		r, err := relativeOf(src, other, ask, states, to, before)
		if err != nil {
			return Overlap{}, err
		}
		exported = exported || r.confirmed
		if r.ancestor || !isCopy(src) { // a copy finds its siblings' messages by marks or chain points
			relatives, proven = append(relatives, r), append(proven, r.proven)
		}
	}
	if exported { // this may move it back: the hub may have lost the former stream's messages since
		st.Origin = firstLacking(src, st.Only, proven)
	}
	for _, r := range relatives {
		o.Resent = max(o.Resent, min(r.Msgs, r.possible.mayHave(st.Origin)))
		if r.ancestor {
			o.Msgs += min(r.Msgs, r.Through-min(r.Through, max(st.Origin, 1)-1))
		}
	}
	o.Msgs = max(o.Msgs, o.Resent)
	return o, nil
}

// relative says which messages of a restored stream the hub has from another stream.
type relative struct {
	frame.OtherStream
	ancestor         bool // the restored stream comes from a backup of it
	confirmed        bool // it went back, and the hub has said which history it has
	proven, possible stretch
}

func relativeOf(src Source, other frame.OtherStream, ask AskPosition, states StateStore, to string, before Predecessors) (relative, error) {
	r := relative{OtherStream: other}
	r.ancestor = slices.ContainsFunc(restoresOf(src), func(from command.Restore) bool { return from.UID == r.UID })
	sent, known := formerState(states, r.UID, to)
	regressed := sent.Regressions > 0
	if regressed || r.Through == 0 { // it has sent more than its position shows, or the hub has lost its position
		r.Through = max(r.Through, r.Msgs)
	}
	shared := sharedWith(src, r.UID, r.Through, states, to)
	s := stretch{1, shared.Through, before.Holes(r.UID)}
	if !r.ancestor {
		s.first = max(sent.Origin, 1)
	}
	if known && !regressed && other.Through > 0 {
		r.proven = s
	} else if regressed && shared.Related && !isCopy(src) {
		through, confirmed, err := ask.confirm(r.UID, &sent)
		if err != nil {
			return r, err
		}
		r.confirmed, r.proven = confirmed, stretch{s.first, min(s.last, through), s.holes}
	}
	if r.ancestor || before.Replaces(r.UID) {
		s.last += shared.Doubtful
	}
	if regressed || r.Through > sent.Acknowledged() { // the hub may have a history that this store has forgotten
		s.last = max(s.last, min(r.Through, inherited(src, r.UID)))
	}
	r.possible = s
	return r, nil
}

// stretch is a range of sequences that another stream's export has passed, and that mean the same in the
// restored stream.
type stretch struct {
	first, last uint64
	holes       Holes
}

// mayHave returns how many messages of s the hub may have from the sequence next on.
func (s stretch) mayHave(next uint64) uint64 {
	first := max(s.first, next)
	if first > s.last {
		return 0
	}
	n := s.last - first + 1
	return n - min(n, s.holes.atLeast(first, s.last))
}

// firstLacking returns the first sequence of src that none of the exports has surely brought to the hub.
func firstLacking(src Source, only []string, passed []stretch) uint64 {
	next := uint64(1)
	for range passed { // one stretch may fill the hole of another
		for _, s := range passed {
			if s.first <= next && next <= s.last {
				next = s.holes.firstIn(src, only, next, s.last)
			}
		}
	}
	return next
}

// rootKey names the record of the earliest former stream of a restored one.
func rootKey(uid exportdata.UID, to string) string { return "root/" + Key(uid, to) }

// FindSiblings sets o.Siblings for the restored stream src, whose export begins at the sequence next.
// A backup knows nothing of its earlier restores, so each restored stream records where it comes from.
func FindSiblings(o *Overlap, src Source, next uint64, states StateStore, to string, others []frame.OtherStream) error {
	if len(o.Former) == 0 {
		return nil
	}
	for _, other := range others {
		root, err := states.Get(rootKey(other.UID, to))
		sameRoot := err == nil && len(root) == len(exportdata.UID{}) && slices.Contains(o.Former, exportdata.UID(root))
		if !sameRoot || o.related(other.UID) {
			continue // without the record, its messages are sent again
		}
		o.Siblings = append(o.Siblings, other.UID)
		if isMirror(src) { // the marks count those of sources
			o.Msgs += min(other.Msgs, other.Through-min(other.Through, max(next, 1)-1))
		}
	}
	return putChanged(states, rootKey(src.UID(), to), o.Former[len(o.Former)-1][:])
}

// putChanged spares the disk a write of the value that a key already has.
func putChanged(states StateStore, key string, value []byte) error {
	if had, err := states.Get(key); err == nil && bytes.Equal(had, value) {
		return nil
	}
	return states.Put(key, value)
}

func isCopy(src Source) bool {
	st, ok := src.(*jetstream.Stream)
	return ok && len(st.SharedConfig().Origins()) > 0
}

func isMirror(src Source) bool {
	st, ok := src.(*jetstream.Stream)
	return ok && st.SharedConfig().Mirror != nil
}

func formerState(states StateStore, uid exportdata.UID, to string) (State, bool) {
	return loadState(states, Key(uid, to))
}

func loadState(states StateStore, key string) (State, bool) {
	b, err := states.Get(key)
	if err != nil || b == nil {
		return State{}, false
	}
	st, err := DecodeState(b)
	return st, err == nil
}

// earlierKey names the record of a mirror's last batches before its present incarnation.
func earlierKey(uid exportdata.UID, to string) string { return "earlier/" + Key(uid, to) }

// KeepEarlier records the hub's chain points for [FormerMirror], if src is a mirror and d begins a new
// incarnation. The export's state then has none until it sends a message. st is the state before d.
func KeepEarlier(st *State, d *Decision, src Source, states StateStore, to string, hub frame.Position) error {
	points := hubPoints(st, hub, false)
	if !isMirror(src) || d.Action != Continue || d.State.Incarnation == hub.Incarnation || len(points) < 2 {
		return nil
	}
	earlier := State{UID: st.UID, Incarnation: hub.Incarnation, Base: 1, Adopted: points[0].Through > 0}
	if !earlier.Adopted { // the first point follows from Base
		points = points[1:]
	}
	earlier.Acknowledge(points...)
	return putChanged(states, earlierKey(st.UID, to), earlier.Encode())
}

// FormerMirror returns the state of the export from which the hub has the latest messages of src, if
// src is a restored mirror. Its history ends within the hub's position, and is not empty.
func FormerMirror(src Source, states StateStore, to string, o Overlap, others []frame.OtherStream) (furthest State, found bool) {
	if !isMirror(src) || o.Msgs == 0 {
		return State{}, false
	}
	for _, other := range others {
		latest, ok := formerState(states, other.UID, to)
		if !ok || !o.related(other.UID) || latest.Regressions > 0 {
			continue
		}
		earlier, _ := loadState(states, earlierKey(other.UID, to))
		for _, former := range []State{earlier, latest} {
			former.History = slices.DeleteFunc(former.History, func(p exportdata.ChainPoint) bool { return p.Through > other.Through })
			if len(former.History) > 0 && former.Acknowledged() > furthest.Acknowledged() {
				furthest, found = former, true
			}
		}
	}
	return furthest, found
}

// SkipMirrored moves the beginning of a restored mirror's export past the former export's batches, if
// the mirror has the same messages again.
func SkipMirrored(st *State, o *Overlap, src Source, former *State, others []frame.OtherStream) error {
	end, agreed := former.History[len(former.History)-1], max(st.Origin, 1)-1
	sent := frame.Position{Incarnation: former.Incarnation, Through: end.Through, Chain: end.Chain, History: former.History}
	same, err := refetched(former, src, sent, agreed)
	if !same || err != nil {
		return err
	}
	var later uint64 // a mirror has gaps, so the skipped sequences do not count its messages
	for _, other := range others {
		if o.related(other.UID) {
			later += other.Through - min(other.Through, end.Through)
		}
	}
	st.Origin, o.Msgs = end.Through+1, min(o.Msgs, later)
	return nil
}
