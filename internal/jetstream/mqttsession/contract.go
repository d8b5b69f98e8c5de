package mqttsession

import (
	"context"
	"errors"
	"time"

	"petiole/internal/jetstream/command"
	"petiole/internal/nats/access/guard"
)

// This file is the contract between the code that serves MQTT connections and the leader of an
// account's queue. Arguments and results are plain values, so a cluster can relay the calls.

// The parts of a session that its records contain.
type (
	// Will is [command.Will].
	Will = command.Will
	// Subscription is [command.Subscription].
	Subscription = command.Subscription
	// Permit is [command.Permit].
	Permit = command.Permit
	// Grant is [command.Grant].
	Grant = command.Grant
	// Inbound is [command.Inbound].
	Inbound = command.Inbound
	// Update is [command.SessionUpdate]. The service fills in the epoch.
	Update = command.SessionUpdate
)

// Never is the expiry interval of a session that does not expire.
const Never = command.Never

// Imposed is the expiry interval of a session whose client cannot choose one. [Options.ImposedExpiry] applies to it.
const Imposed = Never - 1

// Errors of a [Service] and its connections. Any other error also means that the queue is
// unavailable.
var (
	ErrUnavailable = errors.New("the stream with the MQTT sessions is unavailable")
	ErrNotOwner    = errors.New("the client ID belongs to another user")
	ErrTooMany     = errors.New("the account has too many MQTT sessions: remove some, or raise max_sessions")
	ErrTakenOver   = errors.New("another connection has taken over the client ID")
	ErrRemoved     = errors.New("an operator has removed the session")
	ErrNotFound    = errors.New("no session has that client ID")
	ErrNoRoom      = errors.New("the disk has no room for the copy of a retained message")
)

// Service decides every CONNECT, persistent or not. It keeps client IDs unique within an account,
// and has wills published when they are due.
type Service interface {
	// Connect returns when CONNACK may be sent. By then it has ended the previous connection of the
	// client ID, and has made the attempt to publish that connection's will.
	Connect(ctx context.Context, account string, req *Connect, client Client) (Conn, *State, error)
	// List describes the persistent sessions, sorted by client ID.
	List(ctx context.Context, account string) ([]Info, error)
	// Remove ends a session and its connection.
	Remove(ctx context.Context, account, clientID string) error
}

// Connect is a client's request for its session.
type Connect struct {
	ClientID string
	Owner    string // the user's name or key
	Address  string // the client's IP address and port; empty if unknown
	// Former, if set, is the user as whom older versions admitted this client. The client inherits that user's
	// session, unless it has a connection or a grant.
	Former string
	// Adopts says that every login now has a user. The client then inherits a session from before that.
	Adopts bool
	Clean  bool
	Expiry uint32 // seconds for which the session outlives the connection, or Never
	Window uint16 // the most messages that may be in flight to the client
	Will   *Will
	// StoreWill makes the will outlast a crash from the start, also without a persistent session.
	StoreWill bool
	// Again registers an open connection with a new leader. It takes over nothing and publishes no
	// will. Only a connection whose session is not persistent may do this.
	Again bool
}

// UnknownAddress stands for an empty [Connect.Address] in texts.
const UnknownAddress = "an unknown address"

// State is a session as a new connection finds it.
type State struct {
	Present bool // an earlier session was resumed
	// Rival is set if several devices keep taking the client ID. It is the address of the one that has just lost it.
	Rival string
	// Late is set if a connection has registered again so late that its stored will may have been
	// published. It must then close, so that the client announces itself again.
	Late bool
	// Persistent is set if the session outlives its connection, or was resumed. Otherwise the following
	// fields are empty, and the only use of the Conn is to close it.
	Persistent    bool
	Queue         [16]byte // the queue's UID; with the client ID it names the session as a producer
	Epoch         uint64   // higher than that of any earlier connection to this queue
	Subscriptions []Subscription
	Open          []Inbound // oldest first
	Positions     bool      // deliveries have Position and Last
}

// Client is how the service calls a connection. Its methods may run under the queue's lock, even
// before Connect has returned. They must neither block nor call the Conn.
type Client interface {
	// Ready reports that Fetch has more. It is called once after each Fetch that returned nothing.
	Ready()
	// Ended reports that the connection has lost its session, and must close.
	Ended(cause error)
}

// Conn is one connection's hold on its session. It is safe for concurrent use.
type Conn interface {
	// Update proposes a change without blocking, and does not retain u. Changes apply in the order
	// of the calls. done is called when the change is durable or has failed. It may run under the
	// queue's lock, and must neither block nor call the Conn. If done is nil, the change may wait
	// some seconds for another record. After a failure the connection must close.
	Update(u *Update, done func(error))
	// Fetch returns the next deliveries: at most n, and about a megabyte. It begins with those that
	// were in flight at Connect. Each one with a packet identifier must end in Update.Completed.
	Fetch(n int) ([]Delivery, error)
	// Refetch returns the deliveries with the given packet identifiers again, for a resend.
	Refetch(packets []uint16) ([]Delivery, error)
	// PassOn gives a delivery without a packet identifier, which the client cannot get, to another
	// member of its shared subscription. It reports false if no member is left.
	PassOn(d *Delivery) (bool, error)
	// PushRetained puts retained messages in flight for the subscription with the given filter,
	// whose field Retained is set. It returns when Fetch has them. The window does not apply, so the
	// caller pushes at most MaxPush at a time, and only while its window has room. After ErrNoRoom the
	// connection keeps its session, and Fetch may have some of the messages. A value that waits in the
	// subscription's backlog is left out, because it would overtake the older ones there.
	PushRetained(filter string, page []Retained) error
	// Close ends the connection. It returns after the attempt to publish a will without delay. Call it
	// after Client.Ended too.
	Close(how Close)
}

// MaxPush is the most messages in one call of [Conn.PushRetained].
const MaxPush = 256

// Close says how a connection has ended.
type Close struct {
	DropWill bool   // the client has sent a normal DISCONNECT
	Expiry   uint32 // Connect.Expiry, unless DISCONNECT has changed it
	Expelled bool   // the server has closed the connection, so a session that ends with it loses its messages
}

// ReasonBound is the reason for the loss of a shared message that no other member may get.
const ReasonBound = "the member of a shared subscription has ended while the message was in flight at QoS 2; give the members persistent sessions"

// Message is a NATS message on its way to an MQTT client.
type Message struct {
	Subject, Reply string
	Header, Data   []byte
}

// Retained is a retained message for a new subscription.
type Retained struct {
	Message
	Place  uint64        // its sequence in the stream of retained messages
	QoS    byte          // 1 or 2: the lower of the message's and the subscription's
	Waited time.Duration // how long it has been retained
}

// Step says what a connection must do about a delivery.
type Step byte

// The steps.
const (
	StepPublish Step = iota // send PUBLISH
	StepRelease             // send PUBREL: the client's PUBREC is durable
	StepSkip                // the message is gone, or not meant for this client
	StepDecline             // the message is for the other members of its shared subscription
)

// Delivery is a packet in flight to a client. To skip one, the connection completes it. But if it
// has QoS 2 and Dup, the client may hold its identifier. The connection then acts as if PUBREC had
// arrived. If another member of a shared subscription may get the message, the same update declines it.
type Delivery struct {
	Message
	Step   Step
	Packet uint16 // 0 for a QoS 0 message of a shared subscription, which needs no Update
	QoS    byte
	Dup    bool // an earlier connection may have sent it

	Retained          bool          // it comes from PushRetained
	Screened          bool          // see Envelope
	RetainAsPublished bool          // a matching subscription has that option
	Share             string        // the filter of the shared subscription that gets it, or empty
	Declined          []uint64      // for PassOn: the epochs of the connections that have passed it on
	IDs               []uint32      // the identifiers of the matching subscriptions
	Waited            time.Duration // time in the queue
	Position          Position      // zero for a shared subscription
	Last              bool          // no further message waits for the session
}

// Info describes a persistent session to an operator.
type Info struct {
	ClientID      string `json:"client_id"`
	Owner         string `json:"user,omitempty"`
	Connected     bool   `json:"connected"`
	Subscriptions int    `json:"subscriptions"`
	Queued        int    `json:"queued"` // a message counts once for each subscription that waits for it
	InFlight      int    `json:"in_flight"`
	// ExpiresIn is the time until a session without a connection ends, or 0 if it stays.
	ExpiresIn time.Duration `json:"expires_in,omitempty"`
}

// Stats holds the totals of one queue.
type Stats struct {
	Sessions int    // persistent sessions
	Messages uint64 // messages in the queue
	Bytes    uint64
	Dropped  uint64 // messages that a limit has dropped since this node began to serve the queue
}

// Limits bound the sessions of each account. A zero field means its default.
type Limits struct {
	MaxSessions int
	MaxQueued   int   // unsent messages of one subscription
	MaxStore    int64 // bytes in the queue
}

// The defaults of Limits.
const (
	DefaultMaxSessions = 100_000
	DefaultMaxQueued   = 100_000
	DefaultMaxStore    = 256 << 20
)

// Options is what an engine needs to serve sessions.
type Options struct {
	Limits
	// PublishWill makes one attempt to publish a will, and returns when its outcome is known. It is
	// called without a lock, on the node that leads the queue.
	PublishWill func(ctx context.Context, account string, w *Will)
	// PublishLateWill is PublishWill for a retained will from before the service's start; see Retained. It does nothing
	// if the subject's retained message has a place after through. It publishes nothing once superseded reports true.
	PublishLateWill func(ctx context.Context, account string, w *Will, through uint64, superseded func() bool)
	// HoldWills, if set, delays the wills of stored sessions until it is closed. A CONNECT still publishes
	// the will of its client ID at once.
	HoldWills <-chan struct{}
	// Retained, if set, reads the retained messages, whichever node leads them. With PublishLateWill, the will of a
	// connection from before the service's start never replaces a message that was retained since.
	Retained func(account string, q RetainedQuery) (RetainedPage, error)

	// ImposedExpiry is the present expiry of the sessions with [Imposed], or 0 for none. Their clients have not
	// agreed to lose their messages by it.
	ImposedExpiry uint32

	// MaxPending limits the bytes of shared QoS 0 messages that wait for one connection; 0 is the broker's default.
	MaxPending int64

	// RouteBroken, if set, is called when messages from another server may not have arrived. since is the time from
	// which they were under way. It is zero if that server has gone on without a route.
	RouteBroken func(since time.Time)

	// The following functions may be nil. They run under the queue's lock, and must not block.

	// Access returns a function that gives the access of a session's subscriptions by the configuration, or by
	// its grant. It returns nil if neither can tell. The subscriptions then keep their access.
	Access func(account string, s *Session) func(*Subscription) guard.Access
	// Ownerless reports whether the configuration shows that a session's user no longer exists.
	Ownerless func(account string, s *Session) bool
	// Lost is called for each acknowledged message that a limit has dropped.
	Lost func()
	// Discarded is like Lost, for the other reasons.
	Discarded func(account, reason string)
}
