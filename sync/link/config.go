// Package link connects edges with a hub, by one connection for each edge. An [Edge] dials, logs in,
// and fails over between the hub's nodes. A [Hub] admits edges and lets invited ones join. Both run a
// [session.Session] on the connection, with exports, reports and the services of their options.
package link

import (
	"time"

	"petiole/internal/base/httpproxy"
	"petiole/sync/auth"
	"petiole/sync/transfer"
)

// Default timing of a link.
const (
	DefaultReconnect = time.Second      // between attempts to the same URL
	DefaultAttempt   = 10 * time.Second // timeout of one attempt
	DefaultPing      = 25 * time.Second // between pings of an idle link; NAT bindings expire after 30 s
	DefaultIdle      = 10 * time.Second // time without a response after which the link is down
	DefaultRetryMin  = 5 * time.Second  // back-off after a refusal, doubling
	DefaultRetryMax  = 60 * time.Second // upper bound of that back-off
	DefaultPart      = 60 * time.Second // how long an edge may pause in the middle of a large message
	DefaultPort      = 7423             // the hub's port if a URL names none
	DefaultMaxMsg    = 64 << 20         // largest message that a hub accepts, in bytes
)

// EdgeConfig configures the edge's side of a link.
type EdgeConfig struct {
	// URLs of the hub: "quic://host:port". With several, all are tried; the
	// first to answer is used.
	URLs []string
	// Transport is [transport.QUIC] or [transport.TCP] to use only that one. Empty means QUIC where it
	// works. TCP needs [EdgeOptions.TCP].
	Transport string
	// Proxy carries the TCP connections to the hosts that it serves. It may be nil.
	Proxy *httpproxy.Proxy
	// KeepAlive is the time between the pings of an idle link. With 0 the edge learns it from the path.
	KeepAlive time.Duration
	// Name is the name under which the edge has joined, or else its server name.
	Name   string
	JoinID string // tells one join from another; may be empty
	// NoResend is [export.Owner.NoResend].
	NoResend  bool
	Site      bool // this end is a hub that has joined another
	Clustered bool // and that hub is a cluster
	Auth      auth.Login
	TLS       auth.ClientTLS
	Exports   []transfer.Export
	// Window is the number of bytes under way per export (0:
	// inflight.DefaultWindow).
	Window int64
	Linger transfer.Linger
	// NoCompression turns off the compression of frames.
	NoCompression bool
	Timing        Timing
}

// Timing adjusts a link's timeouts and intervals. Zero fields mean the defaults.
type Timing struct {
	Reconnect, Attempt, Ping, Idle, RetryMin, RetryMax, Part time.Duration
}

func (t *Timing) defaults() {
	set := func(d *time.Duration, v time.Duration) {
		if *d <= 0 {
			*d = v
		}
	}
	set(&t.Reconnect, DefaultReconnect)
	set(&t.Attempt, DefaultAttempt)
	set(&t.Ping, DefaultPing)
	set(&t.Idle, DefaultIdle)
	set(&t.RetryMin, DefaultRetryMin)
	set(&t.RetryMax, DefaultRetryMax)
	set(&t.Part, DefaultPart)
}

// silence returns the QUIC idle timeout that the edge proposes. It mainly matters to the hub, which
// has no other way to detect a dead edge. The edge detects a dead hub earlier; see
// [session.Session.Watch].
func (t *Timing) silence() time.Duration { return 2*t.Ping + t.Idle }

// tcpPing is Ping for TCP: 55 s by default. TCP bindings last longer than UDP's, but many proxies end
// a tunnel after a minute of silence.
func (t *Timing) tcpPing() time.Duration { return t.Ping * 11 / 5 }

// tcpSilence is the idle timeout for TCP, which loses no ping.
func (t *Timing) tcpSilence() time.Duration { return t.tcpPing() + 2*t.Idle }

// quicLead is the head start of QUIC before each step of TCP: 300 ms by default.
func (t *Timing) quicLead() time.Duration { return t.Reconnect * 3 / 10 }

// HubConfig configures the hub's side of the links.
type HubConfig struct {
	// Listen is the UDP address, "host:port"; port 0 is system-chosen.
	Listen string
	// With [HubOptions.TCP] the hub also listens on TCP: at the UDP address, unless its port is one of
	// OtherPorts, and at each address of ListenTCP.
	ListenTCP  []string
	OtherPorts []int // the TCP ports of the program's other listeners
	// Name is the hub's server name, ID its identity, for display.
	Name, ID string
	Identity string // see [frame.Welcome.Identity]; may be empty
	TLS      auth.ServerTLS
	// Users and NKeys list the logins with which edges may connect. If both are empty, no edge can
	// log in with a password or an nkey.
	Users []auth.User
	NKeys []auth.NKey
	// MaxMessage limits a message's header and data, in bytes (0: DefaultMaxMsg).
	MaxMessage int
	// MaxEdges bounds the connections (0: 10000).
	MaxEdges int
	// Clustered says that the hub is one node of several; see [Hub.SetNodes] and [Hub.MergeKeyring].
	Clustered bool
	// Advertises says that a single hub calls [Hub.SetNodes].
	Advertises bool
	Timing     Timing
}
