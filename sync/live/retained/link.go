// Package retained keeps the retained MQTT messages of live entries equal at both ends. An [Edge] or a [Hub]
// outlives connections, and makes a [Sync] for each.
//
// The sender of an entry keeps the receiver's retained messages current. It offers the hashes of changed
// topics, the receiver says which it lacks, and the sender sends their present values. Each end has one
// request under way, on a bulk lane. The answers are notices. An offer waits at both ends for the
// entry's earlier live messages, because one of them would otherwise replace the newer value.
//
// At the start of a connection, the edge compares its retained messages with [knownTopics] to find what has
// changed. Then it sends a digest for each entry, in buckets, and the sender offers its topics in the buckets
// that differ. That repairs a restore or a purge. Going down, the edge clears the other topics of those
// buckets. Going up, it offers its latest clearings again. So a hub stores no list of an edge's topics.
// Only a restored hub does not get its way: the edge holds its newer values (restore.go).
package retained

import (
	"context"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
)

// Link is what a [Sync] needs of its link. The Sync holds no lock when it calls a method.
type Link interface {
	// Leaf is not nil once the link has an entry.
	Leaf() *broker.Leaf
	// Entries returns the entries that carry messages, by channel. The map is immutable.
	Entries() map[uint64]*traffic.Entry
	// AwaitsEntryUp reports at an edge whether the hub has yet to accept or refuse an entry that goes up.
	AwaitsEntryUp() bool
	// Limits returns the largest frame that this end takes, and the peer's max_payload.
	Limits() (frame, peerPayload int)

	// NewDecoder returns the link's gate for incoming messages.
	NewDecoder() Decoder
	// Withholds reports whether an edge's value may be the copy of a message that `link { deny }` forbids.
	Withholds(e *traffic.Entry, topic string) bool
	// WayBack returns the tagged reply subject with which a stored request crosses, or "".
	WayBack(m *mqttsession.Message) string

	// AnnounceInterest sends this end's subscriptions at once, and returns their version.
	AnnounceInterest() uint64
	// AwaitInterest waits until the link is open, and has that version of the peer's subscriptions. Like
	// AwaitQueued, it reports false if the session ends first.
	AwaitInterest(version uint64) bool
	// AwaitQueued waits until the live messages that are queued now have been sent or dropped.
	AwaitQueued() bool
	// AwaitCrossed waits until this end has published n live messages of e. It reports false if ctx ends first.
	AwaitCrossed(ctx context.Context, e *traffic.Entry, n uint64) bool
}

// Decoder checks a message from the peer, and fills m until its next call. It returns why the message is refused, or "".
type Decoder func(f *frame.Message, m *broker.LeafMsg) (refused string)

// Store reads the retained MQTT messages.
type Store interface {
	ReadRetained(account string, q mqttsession.RetainedQuery) (mqttsession.RetainedPage, error)
}
