package live

import (
	"bytes"
	"encoding/json"
	"slices"
	"time"

	"petiole/internal/broker"
	"petiole/internal/fleet/plan"
	"petiole/internal/subject"
	"petiole/sync/live/traffic"
)

// A client puts an object by publishing all its chunks, and then its description, without waiting
// for acknowledgements. That would overflow the queue of live messages even on a fast line. So these
// messages have a lane of their own, with a long queue in which they do not expire.

const (
	maxObjectsQueued = 64 << 20 // in bytes, for one link
	maxLostObjects   = 64
)

const (
	dropObjectsFull    = "more than 64 MiB of objects were waiting for the line; put smaller ones, or import the object store"
	dropObjectsStopped = "the link's monthly budget is nearly used up, which stops objects of any priority; raise `monthly`"
	dropObjectNoRoom   = "the object is larger than the rest of the link's monthly budget; raise `monthly`"
	dropObjectLost     = "an earlier chunk of the object was dropped or lost; put it again, and at most 64 MiB at a time, in chunks within max_payload"
)

// lostObjects holds the IDs of the latest objects of which a chunk was dropped. The rest of such an
// object is dropped too, because its description would replace an intact object of the same name.
type lostObjects []string

// chunkID returns the object's ID if subj is the subject of a chunk, and otherwise "".
func chunkID(subj []byte) string {
	if !traffic.HasPrefix(subj, traffic.ObjectPrefix) || string(subject.Token(subj, 2)) != "C" {
		return ""
	}
	return string(subject.Token(subj, 3))
}

// add records that a message on subj was dropped.
func (o *lostObjects) add(subj []byte) {
	o.addID(chunkID(subj))
}

func (o *lostObjects) addID(id string) {
	if id != "" && !slices.Contains(*o, id) {
		*o = append((*o)[max(len(*o)+1-maxLostObjects, 0):], id)
	}
}

// follow adds the object of a chunk, and removes that of a description.
func (o *lostObjects) follow(m *broker.LeafMsg) {
	if id := chunkID(m.Target()); id != "" {
		o.addID(id)
	} else {
		*o = slices.DeleteFunc(*o, func(id string) bool { return describes(m.Data, id) })
	}
}

// has reports whether the message is a chunk or the description of a lost object.
func (o lostObjects) has(subj, data []byte) bool {
	if len(o) == 0 {
		return false
	}
	if id := chunkID(subj); id != "" {
		return slices.Contains(o, id)
	}
	return slices.ContainsFunc(o, func(id string) bool { return describes(data, id) })
}

func describes(data []byte, id string) bool { return bytes.Contains(data, []byte(`"nuid":"`+id+`"`)) }

// pastObjects holds the objects that a connection has left incomplete.
type pastObjects struct {
	lost       lostObjects // a chunk was dropped
	unfinished lostObjects // a chunk is lost, unless all messages have arrived
	sent       uint64      // the number of those messages
}

// brokenObjects returns the objects that may lack a chunk. got is the peer's count. p and got may be nil.
func (p *past) brokenObjects(got *arrivals) lostObjects {
	switch {
	case p == nil:
		return nil
	case got != nil && got.Connection == p.got.Connection && got.All >= p.objects.sent:
		return p.objects.lost
	}
	return slices.Concat(p.objects.lost, p.objects.unfinished)
}

// refuseObjects makes the link drop the rest of these objects.
func (l *Link) refuseObjects(ids lostObjects) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range ids {
		l.lane(traffic.ObjectUrgency, time.Now()).lost.addID(id)
	}
}

const refusedHalfObject = "no live entry carries the store's subjects, so an object was put or removed at the client's own end, and the other end keeps its chunks; add an entry for $O.BUCKET.> without a prefix"

// purgesUncarriedObject reports whether the API request op would purge an object's chunks at the peer,
// although the client's publishes to that store do not go there. A client ends a put or a removal with
// such a purge. It would leave the peer with a description that has no chunks.
func (l *Link) purgesUncarriedObject(op, body []byte) bool {
	var req struct{ Filter string }
	if !traffic.HasPrefix(op, opPurge+"OBJ_") || json.Unmarshal(body, &req) != nil || chunkID([]byte(req.Filter)) == "" {
		return false
	}
	if l.id == nil && slices.ContainsFunc(l.Settings().Imports, plan.Import{Stream: string(op[len(opPurge):])}.Conflicts) {
		return false
	}
	e := l.routeOf(req.Filter).Entry
	return e == nil || e.Prefix != ""
}
