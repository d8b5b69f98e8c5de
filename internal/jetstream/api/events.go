package api

import "time"

// Types and subjects of advisory events. ".<stream>" is appended to the subject of an event about a
// stream, and ".<stream>.<consumer>" to that of an event about a consumer.
const (
	AuditType             = "io.nats.jetstream.advisory.v1.api_audit"
	AuditSubject          = "$JS.EVENT.ADVISORY.API"
	StreamActionType      = "io.nats.jetstream.advisory.v1.stream_action"
	StreamCreatedSubject  = "$JS.EVENT.ADVISORY.STREAM.CREATED"
	StreamUpdatedSubject  = "$JS.EVENT.ADVISORY.STREAM.UPDATED"
	StreamDeletedSubject  = "$JS.EVENT.ADVISORY.STREAM.DELETED"
	BatchAbandonedType    = "io.nats.jetstream.advisory.v1.stream_batch_abandoned"
	BatchAbandonedSubject = "$JS.EVENT.ADVISORY.STREAM.BATCH_ABANDONED"
	ConsumerActionType    = "io.nats.jetstream.advisory.v1.consumer_action"
	ConsumerCreateSubject = "$JS.EVENT.ADVISORY.CONSUMER.CREATED"
	ConsumerDeleteSubject = "$JS.EVENT.ADVISORY.CONSUMER.DELETED"
	AckMetricType         = "io.nats.jetstream.metric.v1.consumer_ack"
	AckMetricSubject      = "$JS.EVENT.METRIC.CONSUMER.ACK"
)

// Values of an event's Action field.
const (
	ActionCreated  = "create"
	ActionModified = "modify"
	ActionDeleted  = "delete"
)

// Reasons for abandoning an atomic batch.
const (
	BatchTimeout     = "timeout"     // the next message did not arrive in time
	BatchIncomplete  = "incomplete"  // a message is missing
	BatchLarge       = "large"       // the batch has too many messages or needs too much memory
	BatchUnsupported = "unsupported" // the batch requires a higher API level
)

// Event holds the fields that all events share. The code that publishes an event fills in the unset
// ones.
type Event struct {
	Type string    `json:"type"`
	ID   string    `json:"id"`
	Time time.Time `json:"timestamp"`
}

// EventHead returns e. It lets callers reach the shared fields of any event that embeds an Event.
func (e *Event) EventHead() *Event { return e }

// StreamEvent reports that a stream was created, updated or deleted.
type StreamEvent struct {
	Event
	Stream string `json:"stream"`
	Action string `json:"action"`
}

// ConsumerEvent reports that a consumer was created or deleted.
type ConsumerEvent struct {
	Event
	Stream   string `json:"stream"`
	Consumer string `json:"consumer"`
	Action   string `json:"action"`
}

// BatchEvent reports that a batch was abandoned before its commit.
type BatchEvent struct {
	Event
	Stream string `json:"stream"`
	Batch  string `json:"batch"`
	Reason string `json:"reason"`
}

// Audit records an API request and its response.
type Audit struct {
	Event
	Server   string       `json:"server"`
	Client   *AuditClient `json:"client,omitempty"`
	Subject  string       `json:"subject"`
	Request  string       `json:"request,omitempty"`
	Response string       `json:"response"`
}

// AuditClient describes the client that sent an audited request.
type AuditClient struct {
	Start    time.Time     `json:"start"`
	Host     string        `json:"host,omitempty"`
	ID       uint64        `json:"id"`
	Account  string        `json:"acc"`
	User     string        `json:"user,omitempty"`
	Name     string        `json:"name,omitempty"`
	Language string        `json:"lang,omitempty"`
	Version  string        `json:"ver,omitempty"`
	RTT      time.Duration `json:"rtt,omitempty"`
	Server   string        `json:"server"`
	Kind     string        `json:"kind"`
	Type     string        `json:"client_type"`
}
