// Package mqtt serves MQTT 3.1, 3.1.1 and 5 on the broker's client connections. An MQTT message is
// a NATS message: its topic maps to a subject, and its QoS and properties travel in headers.
//
// README.md lists the files, the goroutines and the decisions.
package mqtt

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/fleet/unstored"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// Defaults of [Options].
const (
	DefaultMaxAckPending   = 1024
	DefaultReceiveMaximum  = 1024
	DefaultMaxTopicAliases = 64
	DefaultTimeout         = 5 * time.Second
)

// Options configures a [Server]. A zero field takes its default.
type Options struct {
	// AckWait is the time after which a QoS 1 delivery to an MQTT 3 client is sent again on the same
	// connection; 0 is never.
	AckWait time.Duration
	// MaxAckPending limits the unacknowledged deliveries to one client; at most 65535.
	// Without it, an MQTT 3 client also has at most 20 at QoS 2.
	MaxAckPending int
	// ReceiveMaximum is the number of one client's messages that may wait for streams before reading pauses; at most 65535.
	ReceiveMaximum int
	// MaxTopicAliases limits the topic aliases of one client; at most 65535. Negative allows none.
	MaxTopicAliases int
	// MaxKeepAlive limits the keep-alive interval of MQTT 5 clients; 0 is unlimited.
	MaxKeepAlive time.Duration
	// Timeout is how long a client waits for a stream or for its session.
	Timeout time.Duration
	// SessionExpiry is how long the session of an MQTT 3 client outlives its connection; 0 is for ever.
	SessionExpiry time.Duration
	// RejectQoS2 closes the connection of a client that publishes at QoS 2.
	RejectQoS2 bool
	// DowngradeQoS2 grants QoS 1 to a subscription that asks for QoS 2.
	DowngradeQoS2 bool
	// limitsQoS2 is set by Reload; see [qos2Window].
	limitsQoS2 bool
	// Version is the message on $SYS/broker/version.
	Version string
	// Links, if set, adds the edges to $SYS/broker/connection/.
	Links Links
	// Settle, if set, waits until the other nodes of a cluster know a client's new subscriptions.
	Settle func(ctx context.Context, account string, persistent bool)
	// Lost, if set, is called for each message that was acknowledged and then dropped. It must not block.
	Lost func(cause Drop)
	// Unstored, if set, is called before the acknowledgement of a message that no stream has. It must not block. If
	// it reports true, the acknowledgement waits until another goroutine calls saved.
	Unstored func(e unstored.Entry, saved func()) (wait bool)
	// Abandoned, if set, is called for each message that a stream still refused when its client left.
	Abandoned func(stream accounts.StreamID, subject []byte)
	// Unsure, if set, is called when a cluster may have lost acknowledged messages. It must not block.
	Unsure func()
	// Lent, if set, is called with 1 when a client without a persistent session takes messages from the backlog of a
	// shared subscription, and with -1 when it has acknowledged or returned them all. It must not block.
	Lent func(delta int)
	// Grants, if set, lets the sessions of absent clients follow their JWTs and auth callouts.
	Grants Grants

	Log *slog.Logger // nil discards; a reload does not change it
}

// Server serves the MQTT connections of one broker.
type Server struct {
	broker   *broker.Server
	log      *slog.Logger
	started  time.Time
	opts     atomic.Pointer[Options]
	sessions atomic.Pointer[mqttsession.Service]
	retained atomic.Pointer[RetainedStore]
	accounts sync.Map     // *account by *broker.Account
	maxQueue atomic.Int64 // max_queue_store
	counters counters
	exposure exposure
	gate     gate

	onReceiver atomic.Pointer[func(account, user, clientID string)] // see WatchReceivers
}

// account is what the connections of one account share.
type account struct {
	*broker.Account
	conns  atomic.Int64           // accepted connections
	status atomic.Pointer[status] // the latest values of $SYS/broker/

	copyBytes atomic.Int64 // the retained messages in flight to persistent sessions

	inbounds inbounds
	holders  sync.Map // the connections that have a session: *conn by client ID
	unstored sync.Map // the latest held message that the retained messages lack: *wire.Event by subject
}

// New makes b speak MQTT on its MQTT listeners. Call it before b starts. Clients are refused until
// [Server.UseSessions] has been called.
func New(b *broker.Server, opts Options) *Server {
	s := &Server{broker: b, started: time.Now(), log: cmp.Or(opts.Log, slog.New(slog.DiscardHandler))}
	s.maxQueue.Store(mqttsession.DefaultMaxStore)
	s.gate.idle = make(chan struct{}, 1)
	s.Reload(opts)
	b.ServeMQTT(broker.MQTT{
		Open:        s.open,
		Retain:      s.retain,
		Withheld:    s.withheld,
		Deserted:    s.deserted,
		Unreachable: s.unreachable,
	})
	return s
}

// UseSessions sets the service that decides every CONNECT. That service publishes wills with
// [Server.PublishWill].
func (s *Server) UseSessions(service mqttsession.Service) { s.sessions.Store(&service) }

// Reload replaces the options. RejectQoS2, DowngradeQoS2 and a lower MaxAckPending apply to open connections.
// These keep the others, because CONNACK has told their clients some of them.
func (s *Server) Reload(o Options) {
	const most = 1<<16 - 1
	o.limitsQoS2 = o.MaxAckPending == 0
	o.MaxAckPending = min(cmp.Or(o.MaxAckPending, DefaultMaxAckPending), most)
	o.ReceiveMaximum = min(cmp.Or(o.ReceiveMaximum, DefaultReceiveMaximum), most)
	o.MaxTopicAliases = min(max(cmp.Or(o.MaxTopicAliases, DefaultMaxTopicAliases), 0), most)
	o.MaxKeepAlive = min(o.MaxKeepAlive, most*time.Second)
	o.Timeout = cmp.Or(o.Timeout, DefaultTimeout)
	s.opts.Store(&o)
	s.forgetStalled()
}

// SessionOptions returns the options with which the sessions serve s. Call it after [Server.UseRetained],
// and after each reload of the broker.
func (s *Server) SessionOptions(limits mqttsession.Limits) mqttsession.Options {
	s.maxQueue.Store(cmp.Or(limits.MaxStore, mqttsession.DefaultMaxStore))
	users := newLogins(s.broker.Settings(), s.opts.Load().Grants)
	o := mqttsession.Options{
		Limits:      limits,
		PublishWill: s.PublishWill,
		Lost:        func() { s.lost(DropQueueFull) },
		Access:      users.access,
		Ownerless:   users.ownerless,
		Discarded:   s.discarded,
		RouteBroken: s.routeBroken,
		MaxPending:  s.broker.Settings().MaxPending,
	}
	if limit := s.opts.Load().SessionExpiry; limit > 0 {
		o.ImposedExpiry = expirySeconds(limit)
	}
	if store := s.retained.Load(); store != nil {
		o.Retained, o.PublishLateWill = (*store).ReadRetained, s.publishLateWill
	}
	return o
}

// account returns the state of a, and creates it on first use.
func (s *Server) account(a *broker.Account) *account {
	known, ok := s.accounts.Load(a)
	if !ok {
		known, _ = s.accounts.LoadOrStore(a, &account{Account: a})
	}
	return known.(*account)
}
