package mqttsession

import (
	"cmp"
	"time"

	"petiole/internal/jetstream/api"
)

// This file is the contract between the code that serves MQTT connections and the leader of an
// account's stream of retained messages.

// DefaultMaxRetained is the default limit on the bytes of an account's retained messages.
const DefaultMaxRetained = 256 << 20

// HeaderReplaces holds the highest place of a retained message that this one may replace. If its subject has a later
// one, it is refused with ReasonSuperseded. The header is not stored.
const (
	HeaderReplaces   = "Nats-Mqtt-Replaces"
	ReasonSuperseded = "the topic has a newer retained message"
)

// HeaderReply holds the reply subject of a retained request that has crossed a link. A query returns it as [Message.Reply].
const HeaderReply = "Nats-Mqtt-Reply"

// RetainedConfig returns the configuration of the stream that has one retained message for each
// subject. A maxBytes of 0 means the default.
func RetainedConfig(maxBytes int64) api.StreamConfig {
	return api.StreamConfig{
		Name:        api.MQTTRetained,
		Description: "retained MQTT messages",
		Storage:     api.FileStorage,
		MaxBytes:    cmp.Or(maxBytes, DefaultMaxRetained),
		MaxMsgsPer:  1,
		Discard:     api.DiscardNew,
		AllowMsgTTL: true,
		Metadata:    map[string]string{api.MetaMQTT: "retained"},
	}
}

// RetainedQuery asks for one page of retained messages. The place of a message is its sequence.
type RetainedQuery struct {
	// Subjects has the patterns to match.
	Subjects []string
	// After is the place after which the page begins.
	After uint64
	// Through is the last place to read. For the first page it is 0: the stream then waits for the
	// messages that are being stored, and reads through its newest one.
	Through uint64
	// Max is the most messages in the page. A page also ends after about a megabyte. With 0 the query only finds
	// Through, and has no next page if the stream never had a message.
	Max int
	// Fence makes each later message get a place after Through, even if it repeats the stored one.
	Fence bool
	// Locate asks for the page's Mark, and for its Fork from Since unless that is zero.
	Locate bool
	Since  RetainedPoint
}

// Certificates precedes the subject of a Sparkplug birth in that of the server's retained copy.
const Certificates = "$sparkplug.certificates."

// RetainedPoint is a point in the history of an account's retained messages.
type RetainedPoint struct {
	Epoch, Place uint64
	Time         int64
}

// RetainedPage is the answer to a [RetainedQuery].
type RetainedPage struct {
	Messages []RetainedMessage
	// Next is the query for the next page, or nil after the last page.
	Next *RetainedQuery
	// Mark is the stream's end. It is zero if the stream has no epoch.
	Mark RetainedPoint
	// Forked says that the stream's history lacks the query's mark. The messages after the place Fork are newer than that.
	Forked bool
	Fork   uint64
}

// RetainedMessage is a message in the stream of retained messages.
type RetainedMessage struct {
	Message
	Place uint64
	// Stored is when the stream stored the message, in Unix nanoseconds.
	Stored int64
	// Waited is how long the message has been stored. It is set only if the message expires.
	Waited time.Duration
}
