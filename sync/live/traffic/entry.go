package traffic

import (
	"sync/atomic"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/sync/transport"
)

// Each message and each subscription change on the link has a channel number that says what kind it
// is. The numbers not listed below FirstEntry are reserved.
const (
	ChannelAnswer    = 0  // an answer to a request
	ChannelAPI       = 1  // a request to the receiver's JetStream
	ChannelConsumers = 2  // only for subscription changes: announces the sender's push consumers that deliver to the receiver's clients
	ChannelListeners = 3  // only for subscription changes: announces the sender's subscriptions to the deliver subjects of the receiver's push consumers
	ChannelWrite     = 4  // from the edge: a client's publish to a subject of an import
	ChannelConfirmed = 5  // like ChannelWrite, but the hub reports whether its stream has stored the message
	ChannelPulls     = 8  // only for subscription changes: announces the sender's subscriptions that wait for the receiver's pull consumers
	ChannelResume    = 9  // only for subscription changes, from the edge: repeats what the last connection had announced on ChannelPulls
	ChannelInherited = 10 // only for subscription changes, from the hub: announces the push consumers of devices that the edge has replaced
	ChannelCrowded   = 11 // only for subscription changes: names an entry whose pattern the sender announces in place of too many subscriptions
	ChannelAsk       = 12 // only for subscription changes: asks for the subscriptions to one subject of such an entry
	FirstEntry       = 16 // the channel of the first configured live subject
)

// MaxEntries bounds the live subjects configured for a link: those in the edge's own configuration,
// and those that the hub assigns to it.
const MaxEntries = 2 * plan.MaxEntries

// Entry is one configured live subject with its direction, at one end of the link. Subjects on the
// wire are the edge's, and the hub adds the prefix.
type Entry struct {
	plan.Live
	Channel     uint64
	Outbound    bool   // this end sends the entry's messages
	LocalPrefix string // this end adds it to received subjects and strips it from sent ones; empty, or ends with a dot
	Pattern     Pattern
	Tally       *CounterTree
	// Owe has a dropped state sent again; see [IsState]. It reports false if it cannot, and does not block. It is nil
	// unless the entry keeps the peer's retained messages current.
	Owe func(*broker.LeafMsg) bool

	Crossed     atomic.Uint64               // the messages that this end has sent or received on the channel
	Superseded  bool                        // the entry has left the link's table; the lock of the link's lanes guards it
	permittedBy atomic.Pointer[plan.Rights] // see NoteRights; other rights are checked for each message
}

// Objects have a lane of their own.
const (
	ObjectPrefix  = "$O." // chunks go to $O.BUCKET.C.ID, and descriptions to $O.BUCKET.M.NAME
	ObjectUrgency = transport.UrgencyBulkHigh
)

// Urgency returns the lane for the entry's priority.
func (e *Entry) Urgency() transport.Urgency {
	if e.Priority == plan.High {
		return transport.UrgencyLiveHigh
	}
	return transport.UrgencyLive
}

// UrgencyFor returns the lane of a message on the subject to. delivery says that a consumer delivers there.
func (e *Entry) UrgencyFor(to []byte, delivery bool) transport.Urgency {
	switch {
	case HasPrefix(to, ObjectPrefix):
		return ObjectUrgency
	case delivery && e.Broadcast == "" && e.Priority != plan.High:
		return transport.UrgencyBulk
	}
	return e.Urgency()
}

// ChunkID returns the object's ID if subj is the subject of a chunk, and otherwise "".
func ChunkID(subj []byte) string {
	if !HasPrefix(subj, ObjectPrefix) || string(subject.Token(subj, 2)) != "C" {
		return ""
	}
	return string(subject.Token(subj, 3))
}
