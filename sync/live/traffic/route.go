package traffic

import "petiole/sync/transport"

// Route says whether and how a link sends a message from the local broker to its peer.
type Route struct {
	Channel uint64
	Strip   int // length of the subject's prefix that is removed before the message is sent to the peer
	Urgency transport.Urgency
	Refused string // why the message is not sent to the peer; empty if it is sent

	Tally     *CounterTree
	Entry     *Entry // nil unless a live entry carries the message
	Delivery  bool   // a consumer delivers to the subject through that entry
	Write     bool   // the message is a write to an import, which the broker does not route
	Inherited bool   // the message is for a deliver subject of a device that the edge has replaced
	Ack       bool   // the message acknowledges a delivery from one of the peer's consumers, and is sent like a reply
}

// CountSent counts n messages that a writer has taken.
func (r *Route) CountSent(n uint64) {
	r.Tally.Send(n)
	if r.Entry != nil {
		r.Entry.Crossed.Add(n)
	}
}

// Reasons for which a message is not passed over the link.
const (
	RefusedNoEntry = "no live entry covers the subject"
	RefusedClosed  = "the connection has ended"
	RefusedAway    = "the other end of the link does not answer"
	RefusedForeign = "the message is for another cluster's edge of the same name"
	RefusedReceive = "the hub does not permit the edge to subscribe to the subject"
	RefusedPublish = "the hub does not permit the edge to publish to the subject"
	RefusedDenied  = "the message was stored under a subject that the edge's `link { deny }` forbids"
	RefusedCopy    = "the edge copies messages between this subject and one that its `link { deny }` forbids"
	RefusedReply   = "the reply subject belongs to a bucket or an API, so the other end may not answer"
	RefusedTag     = "an answer came for no request of this end"
	RefusedRaw     = "the reply subject has no tag"
	DropTooLarge   = "a message exceeds max_payload of the other end; raise it there"
)

// DropClosed is the reason for the messages that end with their connection.
const DropClosed = "the connection ended; use `deliver` for subjects that must arrive"

// Crossing describes what a link does with a message.
type Crossing struct {
	Entry     string // the configured live subject that matches the message, such as "up alarm.>"; empty if there is none
	Domain    string // the JetStream domain that the message is a request for; set only if Entry is empty
	Subject   string // the message's subject at the other end, if it is known
	Stopped   string // why the message does not cross; empty if it does
	Condition string // what must also hold for the message to cross, and only the other end knows
}
