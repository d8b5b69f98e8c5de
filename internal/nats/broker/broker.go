// Package broker is a core NATS server: publish/subscribe, queue groups and request/reply for
// unmodified NATS clients, over TCP, TLS or WebSocket.
//
// A client's read loop parses its input, looks each subject up in the account's index, and appends
// the message to the outbound queues of the matching clients. The operations from one read form a
// batch. At the end of the batch, each queue that it touched is flushed once. This path starts no
// goroutine, sets no timer and allocates nothing per message.
//
// Code in the same process subscribes with [Account.Handle] and publishes with [Account.Publish].
// Handlers run on the publisher's read loop, with no lock of the broker held.
package broker

import (
	"context"
	"crypto/tls"
	"log/slog"
	"time"

	"petiole/internal/base/network"
	"petiole/internal/base/subject/transform"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/access/mosquitto"
	"petiole/internal/nats/broker/known"
	"petiole/internal/nats/broker/sender"
	"petiole/internal/nats/wire"
)

// Defaults of [Options]; they are those of nats-server.
const (
	DefaultVersion        = "2.15.4"
	DefaultPort           = 4222
	DefaultMaxPayload     = 1 << 20
	DefaultMaxControlLine = 4096
	DefaultMaxPending     = 64 << 20
	DefaultMaxConn        = 64 << 10
	DefaultPingInterval   = 2 * time.Minute
	DefaultMaxPingsOut    = 2
	DefaultWriteDeadline  = 10 * time.Second
	DefaultAuthTimeout    = 2 * time.Second
	DefaultTLSTimeout     = 2 * time.Second
	// DefaultTLSFallback is the usual value of TLSOptions.Fallback.
	DefaultTLSFallback = 50 * time.Millisecond
)

// LevelTrace is the level of protocol traces.
const LevelTrace = slog.Level(-8)

// Options configures a [Server]. The zero value listens on all interfaces,
// port 4222, without authentication. A zero field takes its default.
type Options struct {
	Host       string // interface to listen on; "" is all ("0.0.0.0")
	Port       int    // TCP port; 0 is 4222, -1 lets the system choose
	NoListen   bool   // no such port: clients connect with Server.InProcessConn, MQTT or WebSocket
	ServerName string // shown in INFO; "" is the server's id
	// Version is advertised in INFO. Clients derive the features they may use
	// from it, so it has to be a version of nats-server with the same
	// capabilities, such as "2.15.4" (the default).
	Version   string
	GitCommit string // shown in INFO; may be empty

	Network network.Network // opens the ports, and the connections of leaf nodes; nil: the system's

	// ConnectURLs are further "host:port" addresses of this server. INFO lists them for clients
	// that reconnect.
	ConnectURLs []string
	// Advertise, if not empty, is the "host:port" that INFO reports in place of the listening
	// address.
	Advertise string

	MaxPayload     int   // maximum bytes of header and data of one message; default 1 MiB
	MaxControlLine int   // maximum bytes of one protocol line; default 4096
	MaxConnectLine int   // the same for CONNECT; default MaxControlLine, or 64 KiB if logins may need that
	MaxPending     int64 // bytes queued for one client before it is disconnected as a slow consumer; default 64 MiB
	MaxConn        int   // maximum concurrent clients; default 65536; negative refuses all
	MaxSubs        int   // subscriptions of one client; 0 is unlimited
	MaxSubTokens   int   // tokens in a subscription's subject; 0 is unlimited

	// NoHeaders turns header support off. Clients get messages without headers, and must not send
	// any.
	NoHeaders bool
	// NoStall never makes a publisher wait for a slow consumer. Instead, while a client's queue
	// exceeds three quarters of MaxPending, messages from clients are dropped for it.
	NoStall bool
	// ProxyProtocol accepts a PROXY header, version 1 or 2, at the start of a connection, and takes
	// the client's address from it. Any host that can reach the server can then claim any address.
	ProxyProtocol bool
	// SenderHeaders names the sender in each client's message, and removes such headers from all that
	// clients and leaves publish.
	SenderHeaders bool
	// PublishLimits slow down the clients that publish too much, except in the system account.
	PublishLimits sender.Limits

	PingInterval  time.Duration // time between PINGs to a client; default 2 min
	MaxPingsOut   int           // unanswered PINGs before the connection is stale; default 2
	WriteDeadline time.Duration // a client that reads nothing for this long is disconnected as a slow consumer; default 10 s
	AuthTimeout   time.Duration // time allowed for CONNECT if a login is required; default 2 s, or with TLS TLSOptions.Timeout plus 1 s

	Users      []User // if not empty, clients have to authenticate as one of them
	AuthToken  string // if not empty, clients may authenticate with this token (plain or bcrypt)
	NoAuthUser string // name or nkey of the user for clients that send no credentials; "" is none
	// Guests lets clients without credentials into the global account, and is an alternative to
	// NoAuthUser. INFO still sets auth_required, because some clients send their credentials only
	// if it does.
	Guests bool
	// RequireLogin refuses clients without a login even while there are no Users.
	RequireLogin bool

	// Admit, if set, decides logins in place of Users, AuthToken and NoAuthUser. It can consult
	// those through [Login.Listed]. It may block, but must return soon after its context ends,
	// which happens when the client leaves or AuthTimeout passes. It is called concurrently. If it
	// returns an Admission together with an error, the login is refused, and the event about the
	// refusal is published in the account that the Admission names.
	Admit func(context.Context, *Login) (*Admission, error)

	// Mappings rewrite the subjects that clients publish to, before permissions are checked and
	// subscriptions are matched. They do not apply to messages that this process publishes.
	Mappings []transform.Mapping

	// Accounts lists the accounts, other than [GlobalAccount], that have exports, imports or
	// limits. Any other account exists as soon as a user names it.
	Accounts []AccountOptions
	// SystemAccount names the account whose users may query the whole server; "" is none.
	SystemAccount string

	TLS        *tls.Config // if not nil, clients have to use TLS
	TLSOptions TLSOptions  // details of the TLS handshake

	WebSocket *WebSocketOptions // nil: no port for WebSocket
	MQTT      *ListenerOptions  // nil: no port for MQTT; see also [Server.ServeMQTT]
	// MQTTPlain, if not nil, is a second port for MQTT, without TLS. Only its Host and Port count.
	MQTTPlain  *ListenerOptions
	MQTTLogins *MQTTLogins // may be nil

	// Cluster is the name of the cluster, advertised in INFO; "" is none.
	Cluster string
	// Tags are the server's tags, which system responses and events show.
	Tags []string
	// Interest, if set, is called when a subscription or handler is added or removed. It is not
	// called for the subscriptions of other servers, or for handlers that only this node knows (see
	// [Account.HandleLocal]). The call happens before any later message is forwarded to another
	// server. It must not block.
	Interest func(InterestChange)

	JetStream bool // advertised in INFO
	APILevel  int  // JetStream API level advertised in INFO; 0 omits it
	// Domain makes JetStream answer under $JS.DOMAIN.API as well. A reload does not change it.
	Domain string

	Log *slog.Logger // nil discards
	// Trace logs protocol operations at [LevelTrace], without secrets and payloads.
	Trace bool

	// AfterRead, if set, is called on a client's read loop after the input from one read has been
	// processed, if a handler ran for that input. It must not block.
	AfterRead func()
	// Unanswered, if set, is called on a client's read loop for each request with headers that has no receiver. It
	// must not block, or keep m.
	Unanswered func(c *ClientInfo, m *wire.Event)
	// BeforeAccept, if set, is called before each client is accepted. It may block until a file
	// descriptor is free.
	BeforeAccept func()
	// Known, if set, returns the table in which the server records logins and refusals, or nil. It is not
	// used beside Admit, whose logins may expire by design.
	Known func() *known.Table
	// OnDenied, if set, is called on a client's read loop for each publish that its permissions deny, and
	// that is not acknowledged. It must not keep m.
	OnDenied func(c *ClientInfo, m *wire.Event)
	// OnInboxDenied, if set, is called on a client's read loop for each request whose reply the client cannot get,
	// because its permissions have refused or ended the subscription.
	OnInboxDenied func(c *ClientInfo, reply string)
}

// TLSOptions control the TLS handshake with clients. They apply only if [Options.TLS] is set.
type TLSOptions struct {
	Timeout time.Duration // time allowed for the handshake; default 2 s
	// Optional also allows connections without TLS. The server tells from a client's first byte
	// whether the client is starting TLS.
	Optional bool
	// First starts TLS before INFO instead of after it. If Fallback is above zero, a client that is
	// silent for that long gets INFO in plain text and may then start TLS.
	First    bool
	Fallback time.Duration
	// MapUsers selects the user by the client's certificate: one of its e-mail addresses, DNS names
	// or URIs, or its subject, must be a user name. The TLS configuration must require and verify
	// client certificates.
	MapUsers bool
	// Pinned, if not empty, holds the SHA-256 of the public keys (DER encoded
	// SubjectPublicKeyInfo, in lower-case hex) that client certificates may have.
	Pinned map[string]bool
	// RateLimit is the maximum number of handshakes per second; 0 is unlimited.
	RateLimit int
}

// The connection types for [User.ConnTypes].
const (
	ConnStandard  = "STANDARD"   // TCP
	ConnInProcess = "IN_PROCESS" // Server.InProcessConn
	ConnMQTT      = "MQTT"       // MQTT over TCP
	ConnWebSocket = "WEBSOCKET"  // NATS over WebSocket
	ConnMQTTWS    = "MQTT_WS"    // MQTT over WebSocket
)

// User is one set of credentials.
type User struct {
	Name     string // user name; empty if NKey is set
	Password string // plain text, or a bcrypt hash ("$2a$..."); a user without a password must log in by certificate or be NoAuthUser
	NKey     string // public user nkey ("U..."); the client signs the nonce of INFO
	// Passwords, if not empty, take the place of Password. The first that matches admits the client.
	Passwords []Password
	// Account is the user's account; empty is [GlobalAccount].
	Account string
	// ConnTypes limits how the user may connect; empty permits every way.
	ConnTypes []string
	// Permissions of the user; nil permits everything.
	Permissions *Permissions
}

// Password is one of a user's passwords.
type Password struct {
	Name   string // for the table of known clients
	Secret string // as [User.Password]
}

// Permissions limits which subjects a user may publish and subscribe to.
type Permissions struct {
	Publish   SubjectPermission
	Subscribe SubjectPermission
	// Responses, if not nil, permits publishing to the reply subjects of
	// messages that the client received.
	Responses *ResponsePermission
	// Topics, if not nil, must permit a subject too. It refuses no subscription, but filters the messages.
	Topics *mosquitto.Rights
}

// SubjectPermission is an allow list and a deny list.
type SubjectPermission = guard.Permission

// ResponsePermission bounds publishing to reply subjects.
type ResponsePermission struct {
	Max     int           // responses per request; 0 is 1, negative is unlimited
	Expires time.Duration // time for responding; 0 is 2 min, negative is unlimited
}

// ClientInfo describes a connected client. It is immutable, so callers may keep it. The broker
// replaces it when something changes.
type ClientInfo struct {
	ID      uint64 // unique over the life of the server, from 1
	Name    string // as given in CONNECT
	Account string // the client's account
	User    string // user name or nkey it authenticated as; may be empty
	Lang    string
	Version string
	IP      string
	Port    int
	Headers bool // understands headers
	// NoResponders is set if the client wants a 503 status for requests without a receiver.
	NoResponders bool
	// MQTTClient is the client ID of an MQTT client, and MQTTVersion is "3.1", "3.1.1" or "5". Both
	// are empty for other clients.
	MQTTClient, MQTTVersion string
	// WebSocket is set if the client has connected to the WebSocket port.
	WebSocket bool
	// ForwardedFor is the address that a WebSocket client's request gave in X-Forwarded-For. It is
	// shown, but decides nothing.
	ForwardedFor string
	// Server names the client's node if that is not this one.
	Server string
	// Admission is the result of the login; nil before the login.
	Admission *Admission

	c     *client
	start time.Time     // when a leaf or a client of another server connected; used if c is nil
	rtt   time.Duration // round-trip time of a client of another server; used if c is nil
	leaf  bool          // the client is a leaf of this server
	// unshared is set if the request came through an import that hides the requester's details.
	unshared  bool
	anonymous bool       // see auth.isAnonymous
	responder *requester // describes a responding client on another server, as that server reported it; for latency reports
}
