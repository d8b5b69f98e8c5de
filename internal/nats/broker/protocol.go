package broker

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"petiole/internal/nats/wire"
)

// This file lets another package speak MQTT on a client's connection. The connection stays a client,
// with its login, limits, permissions and outbound queue.

// MQTT connects the broker to the package that speaks MQTT.
type MQTT struct {
	// Open returns the protocol of a new connection. It must not block.
	Open func(*Conn) Protocol
	// Retain gets each message that a client or a leaf publishes with the header "Nmqtt-Retain: 1".
	// It runs after mappings and permissions, and before any subscriber gets the message.
	Retain Handler
	// Withheld, if set, reports a message at QoS 1 or 2 that another server has sent for a shared subscription,
	// and that no member here may read. It must not block.
	Withheld func(acc *Account, subject []byte)
	// Deserted, if set, reports such a message if the subscription has no member here any more. It must not block.
	Deserted func(acc *Account)
	// Unreachable, if set, reports a leaf's message at QoS 1 or 2 that a stream or a session of another cluster
	// misses. It must not block.
	Unreachable func(acc *Account, reason string)
}

// ServeMQTT makes m serve the MQTT connections. Call it before [Server.Start].
func (s *Server) ServeMQTT(m MQTT) { s.mqtt.Store(&m) }

// Protocol parses the input of one connection, and encodes what is sent to it.
type Protocol interface {
	// Parse processes the complete packets in input, on the read loop. It returns the number of
	// bytes consumed, and the number of bytes that the next packet needs.
	Parse(input []byte) (used, need int)
	// Deliver offers a message, and reports whether the client took it. subs are all the plain
	// subscriptions that match, or one member of a queue group. It runs on the publisher's
	// goroutine, and must not block.
	Deliver(d *Delivery, subs []*ConnSubscription) bool
	// Farewell returns the last packet for a connection that the server closes, or nil. accepted
	// says whether [Conn.Accept] was called. Farewell runs under the lock of the outbound queue, so
	// it must take no lock and must not call the connection.
	Farewell(why error, accepted bool) []byte
	// PermissionsChanged is called on a goroutine of its own, after the broker has applied the
	// new permissions to the subscriptions.
	PermissionsChanged()
	// Closed is the read loop's last call. The subscriptions have ended.
	Closed(why error)
}

// Causes for closing a connection, beside the errors of package wire and [ErrServerClosed].
var (
	ErrKicked    = errors.New("disconnected by an operator")
	ErrTakenOver = errors.New("another connection uses the same client ID")
)

// Conn is a client's connection as its [Protocol] sees it. Methods are safe for concurrent use,
// unless they say that they belong to the read loop.
type Conn struct {
	c     *client
	proto Protocol

	surplus  bool          // the connection exceeds MaxConn; belongs to the read loop
	denied   bool          // a handler has called Msg.Deny for the current message; belongs to the read loop
	lastSID  uint64        // belongs to the read loop
	inMsgs   uint64        // messages of the current read; belongs to the read loop
	inBytes  uint64        // their size
	several  atomic.Bool   // the connection has had more than one subscription, so a message may match twice
	heard    atomic.Int64  // when the last input was processed, as the time since client.start
	silence  time.Duration // see KeepAlive; guarded by client.mu
	watchdog *time.Timer   // guarded by client.mu

	former atomic.Pointer[formerPerms] // nil until the permissions change

	// Guarded by client.out.mu.
	accepted bool
	batching bool // the read loop will flush the queue when it has processed its input
}

// speakMQTT hands the connection to the MQTT protocol. Call it before the read loop starts. It
// closes the connection if the server does not serve MQTT.
func (c *client) speakMQTT() {
	m := c.srv.mqtt.Load()
	if m == nil {
		c.disconnect(wire.ErrProtocol)
		return
	}
	k := &Conn{c: c}
	k.proto = m.Open(k)
	c.foreign.Store(k)
}

// parse is client.parse for the connection's protocol.
func (k *Conn) parse(buf []byte) (used, need int) {
	k.c.refresh()
	k.batch(true)
	used, need = k.proto.Parse(buf)
	k.batch(false)
	k.countIn()
	return used, need
}

func (k *Conn) countIn() {
	k.c.countIn(k.inMsgs, k.inBytes)
	k.inMsgs, k.inBytes = 0, 0
}

// batch begins or ends a period in which [Conn.Send] leaves flushing to the read loop.
func (k *Conn) batch(on bool) {
	o := &k.c.out
	o.mu.Lock()
	defer o.mu.Unlock()
	k.batching = on
	if !on && len(o.segs) > 0 {
		k.c.pub.touch(k.c)
	}
}

// Wait runs fn, which may block, on the read loop. It first sends everything that the input so far
// has caused.
func (k *Conn) Wait(fn func()) {
	k.batch(false)
	k.c.endBatch()
	fn()
	k.batch(true)
}

// Credentials are what an MQTT client presents in CONNECT.
type Credentials struct {
	User, Password string
	ClientID       string
	Assigned       bool   // the server has chosen ClientID
	Version        string // "3.1", "3.1.1" or "5"
}

// Login logs the client in, on the read loop. The password also serves as the token and as a bearer
// JWT. rest is the input after CONNECT. If Login reports false, the connection is closing.
func (k *Conn) Login(cred Credentials, rest []byte) bool {
	if k.surplus {
		k.c.fail(wire.ErrMaxConn)
		return false
	}
	arg := &connectArg{User: cred.User, Pass: cred.Password, Token: cred.Password, Headers: true, mqttClient: cred.ClientID, mqttVersion: cred.Version}
	arg.mqttAssigned = cred.Assigned
	if strings.HasPrefix(cred.Password, "eyJ") { // every JWT begins with these characters
		arg.JWT = cred.Password
	}
	k.c.headers.Store(true)
	return k.c.authenticate(arg, rest)
}

// Info describes the client.
func (k *Conn) Info() *ClientInfo { return k.c.info.Load() }

// OverWebSocket reports whether the client uses the port for WebSocket.
func (k *Conn) OverWebSocket() bool { return k.c.kind == ConnWebSocket }

// Account returns the client's account. Call it only after [Conn.Login].
func (k *Conn) Account() *Account { return k.c.acc }

// Limits returns the limits on the client's input. It belongs to the read loop.
func (k *Conn) Limits() wire.Limits { return k.c.lim }

// MaxPending returns the number of bytes that may wait for the client.
func (k *Conn) MaxPending() int64 { return k.c.srv.set.Load().MaxPending }

// Context returns a context that ends with the connection.
func (k *Conn) Context() context.Context { return k.c.context() }

// Closing reports whether the connection is closing, so that no further input may be processed.
func (k *Conn) Closing() bool { return k.c.closing.Load() }

// Close sends the queue and the protocol's farewell, and closes the connection.
func (k *Conn) Close(why error) { k.c.finish(why, "") }

// Shutdown is [Conn.Close] for a server that stops.
func (k *Conn) Shutdown() { k.c.finish(errShutdown, "") }

// Fail is [Conn.Close] for a client that has broken the protocol. The server logs and counts it.
func (k *Conn) Fail(why error) { k.c.finish(protocolError{why}, "") }

// CloseSlow closes the connection of a client for which too many bytes wait. It does not block.
func (k *Conn) CloseSlow() { go k.c.disconnect(errSlowPending) }

// protocolError makes an error of another protocol count as a violation.
type protocolError struct{ error }

func (e protocolError) Unwrap() []error { return []error{e.error, wire.ErrParser} }

// farewell returns the protocol's last packet. The caller holds out.mu.
func (k *Conn) farewell(why error) []byte { return k.proto.Farewell(publicCause(why), k.accepted) }

// publicCause returns the cause of a close as a [Protocol] knows it.
func publicCause(why error) error {
	switch {
	case errors.Is(why, errShutdown):
		return ErrServerClosed
	case errors.Is(why, errUserGone), errors.Is(why, errMoved):
		return wire.ErrAuthorization
	}
	return why
}

// closed stops the timer of [Conn.KeepAlive], and tells the protocol that the connection has ended.
func (k *Conn) closed(why error) {
	k.KeepAlive(0)
	k.proto.Closed(publicCause(why))
}

// KeepAlive closes the connection when the client has been silent for d; 0 sets no limit. Time in
// which the server does not read does not count. Input before the login does not count either, so d
// then limits the time for CONNECT.
func (k *Conn) KeepAlive(d time.Duration) {
	k.c.mu.Lock()
	defer k.c.mu.Unlock()
	k.silence = d
	if k.watchdog != nil {
		k.watchdog.Stop()
	}
	if d > 0 {
		k.watchdog = time.AfterFunc(d, k.checkSilence)
	}
}

// heardNow records that the read loop has processed input.
func (k *Conn) heardNow() {
	if k.c.connected {
		k.heard.Store(int64(time.Since(k.c.start)))
	}
}

// checkSilence closes the connection or sets the timer again; see [Conn.KeepAlive].
func (k *Conn) checkSilence() {
	c := k.c
	c.mu.Lock()
	left := k.silence
	if !c.parsing.Load() {
		left -= time.Since(c.start) - time.Duration(k.heard.Load())
	}
	if left > 0 {
		k.watchdog.Reset(left)
	}
	stale := k.silence > 0 && left <= 0
	c.mu.Unlock()
	if stale {
		c.srv.stale.Add(1)
		c.fail(wire.ErrStale)
	}
}

// Tracing reports whether the server logs protocol operations.
func (k *Conn) Tracing() bool { return k.c.srv.set.Load().Trace }

// TraceIn logs a packet from the client. The text must hold no secret and no payload.
func (k *Conn) TraceIn(text string) { k.c.trace("<<-", []byte(text)) }
