package stream

import (
	"strings"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/history"
	"petiole/storage"
)

// PrefixSeen starts the keys of the [history.Seen] of sources. The rest is as for PrefixOrigin. Earlier
// versions ignore them. A missing, damaged or outdated one only causes repeats.
const PrefixSeen = "seen:"

// seenSets holds what each source had seen when it last got other epochs, or went back.
type seenSets struct {
	sets  map[string]history.Seen
	dirty map[string]struct{}
}

func (s *seenSets) set(key string, seen history.Seen) {
	if s.sets == nil {
		s.sets, s.dirty = map[string]history.Seen{}, map[string]struct{}{}
	}
	s.sets[key], s.dirty[key] = seen, struct{}{}
}

func (s *seenSets) restore(key string, value []byte) {
	key = strings.Clone(key[len(PrefixSeen):])
	s.set(key, history.DecodeSeen(value))
	delete(s.dirty, key)
}

func (s *seenSets) changes(kvs []storage.KV) []storage.KV {
	for key := range s.dirty {
		kvs = append(kvs, storage.KV{Key: PrefixSeen + key, Value: s.sets[key].AppendTo(nil)})
	}
	return kvs
}

func (s *seenSets) touch() {
	for key := range s.sets {
		s.dirty[key] = struct{}{}
	}
}

// Seen returns what the source with the given key has passed of all its origin's histories.
func (cs *Copies) Seen(key string) history.Seen {
	pos := cs.Position(key)
	return cs.seen.sets[key].With(history.OfIdentity(pos.Origin).Through(pos.Through)).With(cs.Epochs(key).Through(pos.Through))
}

// advance records the position after a Copy record, and the origin's epochs if the record has them.
func (cs *Copies) advance(key string, to command.CopyPosition, epochs history.List) {
	from := cs.Position(key)
	if cs.cfg.Mirror == nil && from.Started() && (len(epochs) > 0 || to.Through < from.Through || to.Origin != from.Origin) {
		if len(epochs) == 0 && to.Origin == from.Origin { // those of another stream would not describe the position
			epochs = cs.Epochs(key)
		}
		cs.seen.set(key, cs.Seen(key).Within(epochs, to.Through))
		cs.epochs.set(key, epochs)
	} else if len(epochs) > 0 {
		cs.epochs.set(key, epochs)
	}
	cs.set(key, to)
}
