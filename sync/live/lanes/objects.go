package lanes

import (
	"bytes"
	"slices"
	"time"

	"petiole/internal/nats/broker"
	"petiole/sync/live/traffic"
)

// A client puts an object by publishing all its chunks, and then its description, without waiting
// for acknowledgements. That would overflow the queue of live messages even on a fast line. So these
// messages have a lane of their own, with a long queue in which they do not expire.

const (
	maxObjectsQueued = 64 << 20 // in bytes, for one link
	maxLostObjects   = 64
)

// Reasons for dropping a part of an object.
const (
	dropObjectsFull    = "more than 64 MiB of objects were waiting for the line; put smaller ones, or import the object store"
	DropObjectsStopped = "the link's monthly budget is nearly used up, which stops objects of any priority; raise `monthly`"
	dropObjectNoRoom   = "the object is larger than the rest of the link's monthly budget; raise `monthly`"
	DropObjectLost     = "an earlier chunk of the object was dropped or lost; put it again, and at most 64 MiB at a time, in chunks within max_payload"
)

// LostObjects holds the IDs of the latest objects of which a chunk was dropped. The rest of such an
// object is dropped too, because its description would replace an intact object of the same name.
type LostObjects []string

// Add records that a message on subj was dropped.
func (o *LostObjects) Add(subj []byte) {
	o.addID(traffic.ChunkID(subj))
}

func (o *LostObjects) addID(id string) {
	if id != "" && !slices.Contains(*o, id) {
		*o = append((*o)[max(len(*o)+1-maxLostObjects, 0):], id)
	}
}

// follow adds the object of a chunk, and removes that of a description.
func (o *LostObjects) follow(m *broker.LeafMsg) {
	if id := traffic.ChunkID(m.Target()); id != "" {
		o.addID(id)
	} else {
		*o = slices.DeleteFunc(*o, func(id string) bool { return describes(m.Data, id) })
	}
}

// Has reports whether the message is a chunk or the description of a lost object.
func (o LostObjects) Has(subj, data []byte) bool {
	if len(o) == 0 {
		return false
	}
	if id := traffic.ChunkID(subj); id != "" {
		return slices.Contains(o, id)
	}
	return slices.ContainsFunc(o, func(id string) bool { return describes(data, id) })
}

func describes(data []byte, id string) bool { return bytes.Contains(data, []byte(`"nuid":"`+id+`"`)) }

// RefuseObjects makes the link drop the rest of these objects.
func (s *Set) RefuseObjects(ids LostObjects) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range ids {
		s.lane(traffic.ObjectUrgency, time.Now()).Lost.addID(id)
	}
}
