package api

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"
)

// DeliverPolicy selects the message at which a consumer starts.
type DeliverPolicy uint8

// Deliver policies; the zero value is DeliverAll.
const (
	DeliverAll             DeliverPolicy = iota // the first stored message
	DeliverLast                                 // the last stored message
	DeliverNew                                  // the first message stored after the consumer's creation
	DeliverByStartSequence                      // ConsumerConfig.OptStartSeq
	DeliverByStartTime                          // the first message stored at or after ConsumerConfig.OptStartTime
	DeliverLastPerSubject                       // the last message of each matching subject
)

// AckPolicy defines how a consumer's messages are acknowledged.
type AckPolicy uint8

// Acknowledgement policies; the zero value is AckNone.
const (
	AckNone        AckPolicy = iota // no acknowledgement is needed
	AckAll                          // an acknowledgement also covers all earlier messages
	AckExplicit                     // each message needs its own acknowledgement
	AckFlowControl                  // like AckAll, but flow control responses act as acknowledgements
)

// ReplayPolicy says how fast stored messages are sent.
type ReplayPolicy uint8

// Replay policies; the zero value is ReplayInstant.
const (
	ReplayInstant  ReplayPolicy = iota // as fast as possible
	ReplayOriginal                     // at the pace at which they were stored
)

// PriorityPolicy says which of the waiting pull requests are served first
// (ADR-42).
type PriorityPolicy uint8

// Priority policies; the zero value is PriorityNone.
const (
	PriorityNone         PriorityPolicy = iota // round-robin
	PriorityOverflow                           // a request is served only if the consumer's backlog reaches the request's threshold
	PriorityPinnedClient                       // one client gets all messages, until it goes away
	PriorityPrioritized                        // requests with the lowest priority number are served first
)

// ConsumerAction says whether a create request may create, update or both.
type ConsumerAction uint8

// Actions; the zero value allows both.
const (
	ActionCreateOrUpdate ConsumerAction = iota
	ActionUpdate
	ActionCreate
)

var (
	deliverNames  = []string{"all", "last", "new", "by_start_sequence", "by_start_time", "last_per_subject"}
	ackNames      = []string{"none", "all", "explicit", "flow_control"}
	replayNames   = []string{"instant", "original"}
	priorityNames = []string{"none", "overflow", "pinned_client", "prioritized"}
	actionNames   = []string{"", "update", "create"}
)

// enumJSON returns the index in names of the JSON string b.
func enumJSON(names []string, b []byte) (uint8, error) {
	for i, n := range names {
		if len(b) == len(n)+2 && b[0] == '"' && string(b[1:len(b)-1]) == n {
			return uint8(i), nil
		}
	}
	return 0, fmt.Errorf("can not unmarshal %q", b)
}

// MarshalText returns the name used in JSON.
func (p DeliverPolicy) MarshalText() ([]byte, error) {
	return enumText(deliverNames, uint8(p), "deliver policy")
}

// UnmarshalJSON parses a policy name. Its error text matches nats-server's.
func (p *DeliverPolicy) UnmarshalJSON(b []byte) error {
	v, err := enumJSON(deliverNames, b)
	*p = DeliverPolicy(v)
	return err
}

// MarshalText returns the name used in JSON.
func (p AckPolicy) MarshalText() ([]byte, error) {
	return enumText(ackNames, uint8(p), "ack policy")
}

// UnmarshalJSON parses a policy name. Its error text matches nats-server's.
func (p *AckPolicy) UnmarshalJSON(b []byte) error {
	v, err := enumJSON(ackNames, b)
	*p = AckPolicy(v)
	return err
}

// MarshalText returns the name used in JSON.
func (p ReplayPolicy) MarshalText() ([]byte, error) {
	return enumText(replayNames, uint8(p), "replay policy")
}

// UnmarshalJSON parses a policy name. Its error text matches nats-server's.
func (p *ReplayPolicy) UnmarshalJSON(b []byte) error {
	v, err := enumJSON(replayNames, b)
	*p = ReplayPolicy(v)
	return err
}

// MarshalText returns the name used in JSON.
func (p PriorityPolicy) MarshalText() ([]byte, error) {
	return enumText(priorityNames, uint8(p), "priority policy")
}

// UnmarshalText parses the name used in JSON.
func (p *PriorityPolicy) UnmarshalText(b []byte) error {
	v, err := enumValue(priorityNames, b, "priority policy:")
	*p = PriorityPolicy(v)
	return err
}

// MarshalText returns the name used in JSON.
func (a ConsumerAction) MarshalText() ([]byte, error) {
	return enumText(actionNames, uint8(a), "consumer action")
}

// UnmarshalText parses the name used in JSON.
func (a *ConsumerAction) UnmarshalText(b []byte) error {
	for i, n := range actionNames {
		if n == string(b) {
			*a = ConsumerAction(i)
			return nil
		}
	}
	return fmt.Errorf("unknown consumer action: %q", b)
}

// ConsumerConfig is the configuration of a consumer. A consumer with a DeliverSubject is a push
// consumer; any other is a pull consumer. A consumer with a Durable name outlives its clients.
// Durations are nanoseconds in JSON. A limit of 0 means "default", and -1 means "unlimited".
type ConsumerConfig struct {
	Durable         string          `json:"durable_name,omitempty"`
	Name            string          `json:"name,omitempty"`
	Description     string          `json:"description,omitempty"`
	DeliverPolicy   DeliverPolicy   `json:"deliver_policy"`
	OptStartSeq     uint64          `json:"opt_start_seq,omitempty"`
	OptStartTime    *time.Time      `json:"opt_start_time,omitempty"`
	AckPolicy       AckPolicy       `json:"ack_policy"`
	AckWait         time.Duration   `json:"ack_wait,omitempty"`    // time until redelivery; default 30 s
	MaxDeliver      int             `json:"max_deliver,omitempty"` // delivery attempts per message; default -1
	BackOff         []time.Duration `json:"backoff,omitempty"`     // ack wait for each attempt; overrides AckWait
	FilterSubject   string          `json:"filter_subject,omitempty"`
	FilterSubjects  []string        `json:"filter_subjects,omitempty"`
	ReplayPolicy    ReplayPolicy    `json:"replay_policy"`
	RateLimit       uint64          `json:"rate_limit_bps,omitempty"`  // bits per second
	SampleFrequency string          `json:"sample_freq,omitempty"`     // percentage of acknowledgements that emit a metric
	MaxWaiting      int             `json:"max_waiting,omitempty"`     // limit on waiting pull requests; default 512
	MaxAckPending   int             `json:"max_ack_pending,omitempty"` // limit on unacknowledged messages; default 1000
	FlowControl     bool            `json:"flow_control,omitempty"`
	HeadersOnly     bool            `json:"headers_only,omitempty"`

	MaxRequestBatch    int           `json:"max_batch,omitempty"`
	MaxRequestExpires  time.Duration `json:"max_expires,omitempty"`
	MaxRequestMaxBytes int           `json:"max_bytes,omitempty"`

	DeliverSubject string        `json:"deliver_subject,omitempty"`
	DeliverGroup   string        `json:"deliver_group,omitempty"`
	Heartbeat      time.Duration `json:"idle_heartbeat,omitempty"`

	InactiveThreshold time.Duration `json:"inactive_threshold,omitempty"` // idle time until deletion; default 5 s unless durable

	Replicas      int  `json:"num_replicas"`
	MemoryStorage bool `json:"mem_storage,omitempty"` // the consumer's state does not survive a restart
	Direct        bool `json:"direct,omitempty"`      // the consumer feeds a mirror or a source; it is not listed, and its state is in memory only
	Sourcing      bool `json:"sourcing,omitempty"`    // the consumer feeds a mirror or a source; each create request resets it

	Metadata   map[string]string `json:"metadata,omitempty"`
	PauseUntil *time.Time        `json:"pause_until,omitempty"`

	PriorityGroups []string       `json:"priority_groups,omitempty"`
	PriorityPolicy PriorityPolicy `json:"priority_policy,omitempty"`
	PinnedTTL      time.Duration  `json:"priority_timeout,omitempty"`
}

// Filters returns the consumer's filter subjects. An empty list selects all subjects.
func (c *ConsumerConfig) Filters() []string {
	if c.FilterSubject != "" {
		return []string{c.FilterSubject}
	}
	return c.FilterSubjects
}

// Push reports whether messages are sent to a fixed subject.
func (c *ConsumerConfig) Push() bool { return c.DeliverSubject != "" }

// ForCopy reports whether the consumer feeds a mirror or a source. It then counts against no limit
// on consumers, and a work queue's rules for consumers do not apply to it.
func (c *ConsumerConfig) ForCopy() bool { return c.Direct || c.Sourcing }

// OwnedByCopy reports whether this is the durable consumer that a mirror or a source has asked for.
func (c *ConsumerConfig) OwnedByCopy() bool { return c.Sourcing && c.Durable != "" }

// InMemory reports whether the consumer's state need not survive a restart.
func (c *ConsumerConfig) InMemory() bool { return c.MemoryStorage || c.Direct }

// Clone returns a deep copy.
func (c *ConsumerConfig) Clone() *ConsumerConfig {
	d := *c
	d.BackOff = slices.Clone(c.BackOff)
	d.FilterSubjects = slices.Clone(c.FilterSubjects)
	d.Metadata = maps.Clone(c.Metadata)
	d.PriorityGroups = slices.Clone(c.PriorityGroups)
	if c.OptStartTime != nil {
		t := *c.OptStartTime
		d.OptStartTime = &t
	}
	if c.PauseUntil != nil {
		t := *c.PauseUntil
		d.PauseUntil = &t
	}
	return &d
}

// Equal reports whether two configurations are equivalent. Empty and absent lists are equal, times
// are compared as instants, and server metadata ("_nats." keys) is ignored.
func (c *ConsumerConfig) Equal(o *ConsumerConfig) bool {
	norm := func(c *ConsumerConfig) *ConsumerConfig {
		d := c.Clone()
		if len(d.BackOff) == 0 {
			d.BackOff = nil
		}
		if len(d.FilterSubjects) == 0 {
			d.FilterSubjects = nil
		}
		if len(d.PriorityGroups) == 0 {
			d.PriorityGroups = nil
		}
		for k := range d.Metadata {
			if strings.HasPrefix(k, "_nats.") {
				delete(d.Metadata, k)
			}
		}
		if len(d.Metadata) == 0 {
			d.Metadata = nil
		}
		for _, t := range []*time.Time{d.OptStartTime, d.PauseUntil} {
			if t != nil {
				*t = time.Unix(0, t.UnixNano()).UTC()
			}
		}
		return d
	}
	return reflect.DeepEqual(norm(c), norm(o))
}

// SequenceInfo is a position of a consumer: its own count of deliveries and
// the stream's sequence.
type SequenceInfo struct {
	Consumer uint64     `json:"consumer_seq"`
	Stream   uint64     `json:"stream_seq"`
	Last     *time.Time `json:"last_active,omitempty"`
}

// PriorityGroupState is the state of one priority group.
type PriorityGroupState struct {
	Group          string    `json:"group"`
	PinnedClientID string    `json:"pinned_client_id,omitempty"`
	PinnedTS       time.Time `json:"pinned_ts,omitzero"`
}

// ConsumerInfo describes a consumer.
type ConsumerInfo struct {
	Stream         string               `json:"stream_name"`
	Name           string               `json:"name"`
	Created        time.Time            `json:"created"`
	Config         *ConsumerConfig      `json:"config,omitempty"`
	Delivered      SequenceInfo         `json:"delivered"`
	AckFloor       SequenceInfo         `json:"ack_floor"`
	NumAckPending  int                  `json:"num_ack_pending"`
	NumRedelivered int                  `json:"num_redelivered"`
	NumWaiting     int                  `json:"num_waiting"`
	NumPending     uint64               `json:"num_pending"`
	Cluster        *ClusterInfo         `json:"cluster,omitempty"`
	PushBound      bool                 `json:"push_bound,omitempty"`
	Paused         bool                 `json:"paused,omitempty"`
	PauseRemaining time.Duration        `json:"pause_remaining,omitempty"`
	TimeStamp      time.Time            `json:"ts"`
	PriorityGroups []PriorityGroupState `json:"priority_groups,omitempty"`
}

// CreateConsumerRequest is the body of CONSUMER.CREATE.
type CreateConsumerRequest struct {
	Stream   string         `json:"stream_name"`
	Config   ConsumerConfig `json:"config"`
	Action   ConsumerAction `json:"action"`
	Pedantic bool           `json:"pedantic,omitempty"`
}

// ConsumerInfoResponse is the response to CONSUMER.CREATE and CONSUMER.INFO.
type ConsumerInfoResponse struct {
	Response
	*ConsumerInfo
}

// ConsumersRequest is the optional body of CONSUMER.NAMES and CONSUMER.LIST.
type ConsumersRequest struct {
	PagedRequest
}

// ConsumerNamesResponse is the response to CONSUMER.NAMES.
type ConsumerNamesResponse struct {
	Response
	Paged
	Consumers []string `json:"consumers"`
}

// ConsumerListResponse is the response to CONSUMER.LIST.
type ConsumerListResponse struct {
	Response
	Paged
	Consumers []*ConsumerInfo `json:"consumers"`
}

// ConsumerPauseRequest is the body of CONSUMER.PAUSE; a zero or past time
// resumes.
type ConsumerPauseRequest struct {
	PauseUntil time.Time `json:"pause_until,omitzero"`
}

// ConsumerPauseResponse is the response to CONSUMER.PAUSE.
type ConsumerPauseResponse struct {
	Response
	Paused         bool          `json:"paused"`
	PauseUntil     time.Time     `json:"pause_until"`
	PauseRemaining time.Duration `json:"pause_remaining,omitempty"`
}

// ConsumerResetRequest is the optional body of CONSUMER.RESET. Sequence 0 moves the consumer back
// to its acknowledgement floor.
type ConsumerResetRequest struct {
	Seq uint64 `json:"seq,omitempty"`
}

// TypeConsumerReset is the type of [ConsumerResetResponse].
const TypeConsumerReset = TypePrefix + "consumer_reset_response"

// ConsumerResetResponse is the response to CONSUMER.RESET.
type ConsumerResetResponse struct {
	Response
	*ConsumerInfo
	ResetSeq uint64 `json:"reset_seq"`
}

// ConsumerUnpinRequest is the body of CONSUMER.UNPIN.
type ConsumerUnpinRequest struct {
	Group string `json:"group"`
}

// PriorityGroup holds the priority group fields of a pull request.
type PriorityGroup struct {
	Group         string `json:"group,omitempty"`
	MinPending    int64  `json:"min_pending,omitempty"`
	MinAckPending int64  `json:"min_ack_pending,omitempty"`
	ID            string `json:"id,omitempty"`
	Priority      int    `json:"priority,omitempty"`
}

// NextRequest is the body of CONSUMER.MSG.NEXT. An empty body requests one message, and a bare
// number n requests n messages.
type NextRequest struct {
	Expires   time.Duration `json:"expires,omitempty"`
	Batch     int           `json:"batch,omitempty"`
	MaxBytes  int           `json:"max_bytes,omitempty"`
	NoWait    bool          `json:"no_wait,omitempty"`
	Heartbeat time.Duration `json:"idle_heartbeat,omitempty"`
	PriorityGroup
	// ReplyGrowth is the number of bytes that a link adds to the reply subject of each delivery. The
	// client counts them against MaxBytes, so the consumer must do so too.
	ReplyGrowth uint16 `json:"reply_growth,omitempty"`
}

// NakOptions is the optional body of a negative acknowledgement.
type NakOptions struct {
	Delay time.Duration `json:"delay"`
}

// Types of consumer advisories, and the subjects they are published on, to
// which ".<stream>.<consumer>" is appended.
const (
	AdvisoryMaxDeliver        = "io.nats.jetstream.advisory.v1.max_deliver"
	AdvisoryMaxDeliverSubject = "$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES"
	AdvisoryTerminated        = "io.nats.jetstream.advisory.v1.terminated"
	AdvisoryTerminatedSubject = "$JS.EVENT.ADVISORY.CONSUMER.MSG_TERMINATED"
	AdvisoryNak               = "io.nats.jetstream.advisory.v1.nak"
	AdvisoryNakSubject        = "$JS.EVENT.ADVISORY.CONSUMER.MSG_NAKED"
	AdvisoryPinned            = "io.nats.jetstream.advisory.v1.consumer_group_pinned"
	AdvisoryPinnedSubject     = "$JS.EVENT.ADVISORY.CONSUMER.PINNED"
	AdvisoryUnpinned          = "io.nats.jetstream.advisory.v1.consumer_group_unpinned"
	AdvisoryUnpinnedSubject   = "$JS.EVENT.ADVISORY.CONSUMER.UNPINNED"
	AdvisoryPause             = "io.nats.jetstream.advisory.v1.consumer_pause"
	AdvisoryPauseSubject      = "$JS.EVENT.ADVISORY.CONSUMER.PAUSE"
)

// ConsumerAdvisory is an advisory event about a consumer. The code that publishes it fills in ID
// and Time.
type ConsumerAdvisory struct {
	Event
	Stream      string        `json:"stream"`
	Consumer    string        `json:"consumer"`
	ConsumerSeq uint64        `json:"consumer_seq,omitempty"`
	StreamSeq   uint64        `json:"stream_seq,omitempty"`
	AckTime     time.Duration `json:"ack_time,omitempty"` // time from delivery to acknowledgement
	Deliveries  uint64        `json:"deliveries,omitempty"`
	Reason      string        `json:"reason,omitempty"`
	Group       string        `json:"group,omitempty"`
	PinnedID    string        `json:"pinned_id,omitempty"`
	Paused      *bool         `json:"paused,omitempty"`
	PauseUntil  *time.Time    `json:"pause_until,omitempty"`
}

// Paused returns the advisory for a consumer that is paused until the given time, or has resumed.
func Paused(until *time.Time, now time.Time) ConsumerAdvisory {
	if until == nil {
		until = &time.Time{}
	}
	paused := now.Before(*until)
	return ConsumerAdvisory{Paused: &paused, PauseUntil: until}
}
