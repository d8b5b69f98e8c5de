// Package consumer is the state machine of one JetStream consumer. It decides which message goes to
// which client, tracks acknowledgements and schedules redeliveries. It follows ADR-4, ADR-9,
// ADR-13, ADR-15, ADR-37 and ADR-42, and the behaviour that NATS clients observe.
//
// A [Machine] has no goroutines, no clock and no I/O. The stream's owner passes in events and the
// current time, and carries out the effects through [Sink]. All Machine methods are called with the
// stream's lock held, and they call the Sink directly. So a Sink must not take the stream's lock or
// call back into the machine. A delivery can loop back into the same stream, because a stream may
// capture a client's inbox. The Sink must therefore publish after the lock is released, or ensure
// that no handler takes the lock.
//
// # Durability
//
// A served consumer has two machines:
//
//	requests, acknowledgements, time ──► live machine ──Sink.Record──► log
//	                                          ▲ Clone, Start            │
//	checkpoints, retention ◄──────────── logged machine ◄────Apply──────┘
//
// An input changes the live machine immediately. The live machine passes a record of the change to
// [Sink.Record], which appends it to the log without waiting. Once the record is durable, the
// logged machine applies it, as it does in replay and on other nodes. Checkpoints and interest or
// work-queue retention use only the logged machine, so they depend on the log alone. Records are
// numbered. Apply skips records that a reset has invalidated, and records already contained in a
// snapshot: snapshots from older versions can be ahead of the log.
//
// A consumer is logged unless it or its stream uses memory storage (see [Logged]). All deliveries
// of one Pump form one record. Sequences that a filter skips are not recorded, because they can be
// found again. Pull requests, heartbeats, flow control windows and pins exist only in the live
// machine.
//
// # Differences from nats-server
//
// Responses match nats-server 2.15; the tests of package jetstream compare them. These differences
// are deliberate:
//
//   - A message's last attempt ends when its ack wait expires, even if no pull request is waiting.
//   - The remaining list of a last-per-subject consumer survives a restart, and so does a NAK
//     without delay.
//   - With ack policy "all", the reply subject of any delivery of a message acknowledges it.
//   - With ack policy "flow_control", the consumer asks for acknowledgements within 100 ms, and a
//     sourcing consumer keeps the heartbeat interval that its copy asks for.
package consumer

import (
	"time"

	"petiole/internal/jetstream/api"
	"petiole/storage"
)

// Sink carries out a machine's effects. All methods are called with the
// stream's lock held (see the package comment) and must not block.
type Sink interface {
	// Deliver sends m to the subscribers of subject. The client sees m.Subject as the message's
	// subject. reply is the acknowledgement subject. It is also set for ack policy "none", where it
	// only carries the position. reply and m are valid only during the call. m.Header and m.Data
	// are immutable and may be retained, unless headers_only is set.
	Deliver(subject string, reply []byte, m *storage.Message)
	// Withhold announces that the next delivery is the last attempt that max_deliver permits for
	// its message. The sink should delay that delivery, and all later deliveries and statuses,
	// until the next record is applied. Otherwise a new leader could repeat the attempt and so
	// exceed max_deliver.
	Withhold()
	// Status sends an empty message with the header block to subject. reply is set only for flow
	// control. A nil header produces a plain empty message, which confirms an acknowledgement.
	// header is valid only during the call.
	Status(subject, reply string, header []byte)
	// Record appends cmd to the log without waiting. If ackReply is not empty, the sink publishes
	// an empty message to it once the record is durable and applied. cmd is valid only during the
	// call.
	Record(cmd []byte, ackReply string)
	// Interest reports whether any subscription matches the literal subject.
	Interest(subject string) bool
	// Listens reports whether a subscription exists for exactly this subject and queue group
	// (empty: no group). A push consumer delivers only while one exists.
	Listens(subject, group string) bool
	// Congested reports whether a subscriber of the subject has a large send backlog. The machine
	// then pauses deliveries to that subject for a few milliseconds.
	Congested(subject string) bool
	// Advisory fills in the ID and time of an event and publishes it on subject. It may retain a.
	Advisory(subject string, a *api.ConsumerAdvisory)
	// Acked reports that this consumer no longer needs a message. If logged is true, the call comes
	// from Apply, and the stream can remove the message without a further record. logged is false
	// for a consumer whose state is not written to the log, and the removal must then be proposed.
	// Acked is called only for interest and work-queue streams, and never while the machine reads
	// the store.
	Acked(seq uint64, logged bool)
}

// Messages is the part of [storage.Store] that a consumer reads.
type Messages interface {
	State() storage.State
	Load(seq uint64) (storage.Message, error)
	Has(seq uint64) bool
	LoadNext(f storage.Filter, seq uint64) (storage.Message, error)
	TryNext(f storage.Filter, seq uint64) (storage.Message, error)
	LoadLast(pattern string, max uint64) (storage.Message, error)
	Range(seq uint64, fn func(storage.Message) bool) error
	Subjects(pattern string, fn func(subject string, s storage.SubjectState) bool)
	NumPending(f storage.Filter, seq uint64) uint64
	NumIn(f storage.Filter, spans []storage.Span) uint64
	SeqAtTime(t int64) uint64
}

// Env holds a machine's dependencies.
type Env struct {
	Sink     Sink
	Messages Messages
	// Stream is the configuration of the consumer's stream. The machine reads
	// Name, Subjects, Retention, Storage, MaxMsgsPer and MaxMsgSize.
	Stream *api.StreamConfig
	// Replicated is set if the stream is replicated. Such a stream has a log even if it uses memory
	// storage.
	Replicated bool
	// MaxPayload is the maximum message size if the stream sets none. A consumer with a rate limit
	// uses the maximum message size as its burst size. 0 means 1 MiB.
	MaxPayload int
	// AckScope precedes the stream's name in the subjects of acknowledgements and flow control. It is
	// "DOMAIN.HASH." for their long form, and empty for the short one.
	AckScope string
	// Skew returns how far the wall clock is ahead of the times passed to the machine's methods.
	// Pauses and Info use the wall clock. nil means no skew.
	Skew func() time.Duration
	// LegacyFilters reports whether the record being replayed follows older rules, under which a
	// filter equal to the stream's subjects selected every message. nil means false.
	LegacyFilters func() bool
	// Expired returns a predicate for messages that have expired but are still stored, or nil if
	// there are none. Delivery stops at such a message until it is removed. A nil field means that
	// no message expires.
	Expired func() func(*storage.Message) bool
}

// AckRef holds the message details encoded in an acknowledgement subject.
type AckRef struct {
	Deliveries  uint64 // delivery count
	Seq         uint64 // stream sequence
	ConsumerSeq uint64
	Time        int64 // when the message was stored, Unix ns
	Pending     uint64
	// ViaLeaf is set if the delivery count has a leading zero, which a leaf-node connection adds.
	// Another server's consumer of the same name may then have made the delivery.
	ViaLeaf bool
}
