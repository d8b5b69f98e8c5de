// Package mqttheader names all NATS headers that begin with "Nmqtt-", and says which of them are content.
//
// Stores keep these names, and other releases read them, so a name never changes. The values that hold text or binary
// data are percent-encoded.
package mqttheader

// Prefix begins each name. No user property becomes a header with this prefix.
const Prefix = "Nmqtt-"

// These headers are content: they belong to the message, and follow it to each subscriber. [IsContent] lists them too.
const (
	// QoS holds the QoS with which a message was published. It is absent for 0.
	QoS = "Nmqtt-Pub"
	// Retain, with the value 1, asks the server to retain a message for MQTT subscribers.
	Retain = "Nmqtt-Retain"
	// Format holds the Payload Format Indicator.
	Format = "Nmqtt-Format"
	// Expiry holds the seconds after which a message expires.
	Expiry = "Nmqtt-Expiry"
	// ContentType holds the Content Type.
	ContentType = "Nmqtt-Content-Type"
	// Response holds the Response Topic, because a stream does not keep the reply subject.
	Response = "Nmqtt-Response"
	// Untrusted marks a message from a link whose other end may not use its Response Topic. Only the reply
	// subject, which leads back to that end, may then be used. The mark must go wherever [Response] goes.
	Untrusted = "Nmqtt-Untrusted"
	// Correlation holds the Correlation Data.
	Correlation = "Nmqtt-Correlation"
	// Property holds name=value for a user property that cannot be a header itself.
	Property = "Nmqtt-Prop"
)

// IsContent reports whether key names one of the headers above. The others describe one passage through a server, so
// a stored message is delivered without them.
func IsContent(key []byte) bool {
	switch string(key) {
	case QoS, Retain, Format, Expiry, ContentType, Response, Untrusted, Correlation, Property:
		return true
	}
	return false
}

// These headers serve the queue of the persistent sessions.
const (
	// Origin identifies a publisher that has a No Local subscription, by a hash of its client ID.
	Origin = "Nmqtt-From"
	// Home identifies the queue that has the session of that publisher. A stored message may lack it.
	Home = "Nmqtt-Home"
	// Passed marks a shared message that the queue has passed to a member without a persistent session, and
	// holds its age in milliseconds. The node of a member that refuses it returns it to the queue.
	Passed = "Nmqtt-Passed"
	// Final marks such a message if the queue would not take it back.
	Final = "Nmqtt-Final"
	// Queue holds the envelope of a message in the queue. It is the first header.
	Queue = "Nmqtt-Queue"
)

// FromHub marks a retained message that has come from the edge's hub. Only the stored copy has it, so
// the origin is as durable as the value.
const FromHub = "Nmqtt-From-Hub"

// A stored will has these two lines, which are not published.
const (
	// WillUser precedes the header block, and names the user whose rights decide on the will.
	WillUser = "Nmqtt-User"
	// WillSource has the client ID, a space, and the subject before any mapping. It is inside the block, and a
	// stored will may lack it.
	WillSource = "Nmqtt-Will"
)

// nats-server's copy of a retained message has these headers.
const (
	// RetainedTopic holds the topic.
	RetainedTopic = "Nmqtt-RTopic"
	// RetainedFlags holds the flags of the PUBLISH, after "-" for a removal.
	RetainedFlags = "Nmqtt-RFlags"
	// RetainedPrefix begins all headers of such a copy. It also begins [Retain] and [Response].
	RetainedPrefix = "Nmqtt-R"
)
