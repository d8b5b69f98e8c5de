// Package transport defines what the link needs of a transport: a TLS connection with independent lanes.
package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/sync/frame"
)

// Transport makes connections over one kind of transport.
type Transport interface {
	// Dial returns when the TLS handshake is complete. ctx bounds only the handshake.
	Dial(ctx context.Context, addr netip.AddrPort, o Options) (Conn, error)
	// Listen listens at "host:port". With port 0 the system chooses one.
	Listen(addr string, o Options) (Listener, error)
}

// Knocker is a [Transport] that can ask whether a listener is there, with far fewer bytes than a Dial.
type Knocker interface {
	// Knock sends n knocks, one per interval. It reports whether an answer came before ctx ended.
	Knock(ctx context.Context, addr netip.AddrPort, n int, interval time.Duration) bool
}

// Prober is a [Conn] whose path may drop its large packets and pass the small ones. The connection then
// looks alive, and nothing moves. The methods use packets of their own, which no lane holds up.
type Prober interface {
	// Probe finds out whether the path does so, and tells the peer. Only the dialing end calls it.
	Probe(ctx context.Context)
	// Narrow reports what the latest conclusive probe has found.
	Narrow() bool
	// Nudge asks the dialing end for a probe. Nudged receives a value there.
	Nudge()
	Nudged() <-chan struct{}
	// AskLater asks the listening end for two packets: one at once, and one after d. Later reports which
	// of the latest two have arrived.
	AskLater(d time.Duration)
	Later() (first, second bool)
}

// Names of the transports.
const (
	QUIC = "quic"
	TCP  = "tcp"
)

// Name returns the name of a connection's transport.
func Name(c Conn) string {
	if c.RemoteAddr().Network() == "tcp" {
		return TCP
	}
	return QUIC
}

// Options configure the connections of one Dial or Listen.
type Options struct {
	TLS       *tls.Config
	Handshake time.Duration // idle timeout of a handshake
	Idle      time.Duration // idle timeout of a connection; the shorter of both ends' values applies
	KeepAlive time.Duration // idle time after which the transport sends its own ping; 0: never

	// Answered is used only by Dial, which calls it when the first packet from the peer arrives. If
	// it returns false, Dial gives up. crowded says that many peers are connecting to that listener.
	Answered func(crowded bool) bool
	// Sparing is used only by a Dial over UDP. It then sends a single packet until the peer answers.
	Sparing bool
	// Key is used only by Listen. It returns a secret that is the same after a restart and on all
	// nodes of a hub.
	Key func(purpose string) ([32]byte, error)
	// Node is used only by Listen. It names this node of a cluster, and is empty for a single hub.
	Node string
	// Distrusted is used only by Listen, and may be nil. It is called when an edge ends a handshake with a TLS alert.
	Distrusted func()
}

// Listener accepts connections.
type Listener interface {
	// Accept returns the next connection. After an error the listener refuses new ones for good.
	Accept(ctx context.Context) (Conn, error)
	Addr() net.Addr
	// Close stops listening. It drops the connections that are still open without telling their peers.
	Close() error
}

// Conn is an encrypted connection with independent byte streams, called lanes. It has one control
// lane, which the dialing end opens and which has the highest send priority, and any number of
// one-way lanes. The peer can accept a lane only after something has been written to it.
type Conn interface {
	OpenControl() (Lane, error)
	AcceptControl(ctx context.Context) (Lane, error)
	// OpenLane opens a one-way lane. It blocks while the peer's limit on open lanes is reached.
	OpenLane(ctx context.Context) (SendLane, error)
	AcceptLane(ctx context.Context) (ReceiveLane, error)

	// Secret returns the TLS secret that binds credentials to this connection; see [Secret].
	Secret() ([]byte, error)
	Stats() Stats
	RemoteAddr() net.Addr
	// Context is canceled when the connection ends. Err returns nil until then, and the cause
	// afterwards.
	Context() context.Context
	Err() error
	// Close ends the connection, and sends the reason's code and text to the peer. Unsent bytes are lost.
	Close(reason *frame.Error)
}

// Lane is an ordered byte stream in both directions within a connection, like a QUIC stream. A
// stalled lane does not block the others.
type Lane interface {
	io.ReadWriter
	SetReadDeadline(time.Time) error
	SetWriteDeadline(time.Time) error
}

// SendLane is the writing end of a one-way lane.
type SendLane interface {
	io.Writer
	ID() uint64         // the same at both ends, and never reused in this direction of the connection
	SetUrgency(Urgency) // a new lane has UrgencyBulk
	Cancel()            // ends the lane at both ends, and discards its unread bytes
}

// Urgency is the send priority of a lane. Lanes with a lower value send first.
type Urgency uint8

// Urgencies of lanes. The control lane has 0.
const (
	UrgencyLiveHigh Urgency = iota + 1 // live messages of high priority
	UrgencyLive                        // other live messages, and JetStream requests
	UrgencyBulkHigh                    // this and the following values are for exports, imports and consumers' deliveries, from high to low priority
	UrgencyBulk
	UrgencyBulkLow
)

// BulkUrgency returns the urgency of an export or import with that priority.
func BulkUrgency(p plan.Priority) Urgency {
	switch p {
	case plan.High:
		return UrgencyBulkHigh
	case plan.Low:
		return UrgencyBulkLow
	}
	return UrgencyBulk
}

// MaxLanes bounds the one-way lanes that an end has open: one for each export or import, and a few
// for live messages.
const MaxLanes = frame.MaxOffers + 8

// ReceiveLane is the reading end of a one-way lane.
type ReceiveLane interface {
	io.Reader
	ID() uint64 // as in SendLane
	SetReadDeadline(time.Time) error
	Cancel() // as in SendLane
}

// Stats are the measurements of a connection.
type Stats struct {
	RTT, RTTDeviation        time.Duration // smoothed round-trip time and its deviation
	MinRTT                   time.Duration // the shortest round trip; 0 if the transport does not know it
	Arrivals                 uint64        // rises whenever anything arrives, also a transport acknowledgement; a hub's control frames may get none
	BytesReceived, BytesSent uint64        // on the wire
	HeadersSent              uint64        // estimate of the bytes that lower layers have added to BytesSent
	// Repair is how long bytes may wait at the peer for a lost packet. It is 0 unless the transport has lately
	// lost packets, and keeps the line's queue short by itself.
	Repair time.Duration
}

// WireSent returns the bytes that this end has sent, including IP headers.
func (s Stats) WireSent() uint64 { return s.BytesSent + s.HeadersSent }

// Secret derives [Conn.Secret] from the state of a TLS connection.
func Secret(st tls.ConnectionState) ([]byte, error) {
	b, err := st.ExportKeyingMaterial(frame.ExporterLabel, nil, 32)
	if err != nil {
		return nil, fmt.Errorf("export secret of the TLS connection: %w", err)
	}
	return b, nil
}

// Kind classifies an [Error].
type Kind uint8

// Kinds of failure.
const (
	Other              Kind = iota
	ClosedByPeer            // the peer called Close
	IdleTimeout             // nothing arrived for Options.Idle
	PeerRestarted           // the peer answers, but no longer knows the connection
	Unsent                  // the local system failed to send a packet
	HandshakeTimeout        // the handshake did not complete in time
	Busy                    // the peer takes no more connections at the moment
	Refused                 // the peer does not speak this protocol
	LaneCanceled            // this end canceled the lane
	LaneCanceledByPeer      // the peer canceled the lane
)

// ErrBroken is wrapped by the error of a TCP connection that was closed or reset without a reason.
var ErrBroken = errors.New("broke")

// Error is a failure of a transport, in terms that all transports share.
type Error struct {
	Kind Kind
	Code frame.Code // for ClosedByPeer
	Text string     // the peer's reason for ClosedByPeer, the system's for Unsent
	Err  error      // the transport's own error
}

func (e *Error) Error() string { return e.Err.Error() }
func (e *Error) Unwrap() error { return e.Err }

// KindOf returns the kind of an [*Error], and Other for other errors.
func KindOf(err error) Kind {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Kind
	}
	return Other
}

// Explain rewords a failure of the connection to peer for the user. It returns the reason of a
// peer that closed the connection as a [*frame.Error].
func Explain(err error, peer string, idle time.Duration) error {
	e, ok := errors.AsType[*Error](err)
	switch {
	case !ok:
	case e.Kind == ClosedByPeer:
		return &frame.Error{Code: e.Code, Text: e.Text}
	case e.Kind == IdleTimeout:
		return fmt.Errorf("nothing heard from %s for %v: the network or the hub is down", peer, idle)
	case e.Kind == PeerRestarted:
		return fmt.Errorf("the hub at %s was restarted", peer)
	case e.Kind == Unsent:
		return fmt.Errorf("cannot send packets over the local network to %s (%s); check this machine's interface, address and routes", peer, e.Text)
	}
	return err
}
