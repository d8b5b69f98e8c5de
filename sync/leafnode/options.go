// Package leafnode speaks nats-server's leaf-node protocol. A hub accepts nats-servers as its leaf
// nodes, and an edge joins a nats-server as one. Each connection is a [broker.Leaf].
//
// The server's name, cluster, domain and limits are those of the broker. README.md records the
// decisions.
package leafnode

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/url"
	"time"

	"petiole/internal/fleet/names"
	"petiole/internal/nats/broker"
)

// Defaults of [Options]; they are those of nats-server.
const (
	DefaultPort             = 7422
	DefaultReconnect        = time.Second
	DefaultDialTimeout      = time.Second
	DefaultFirstInfoTimeout = time.Second
)

// Options configure a [Server]. A zero field takes its default.
type Options struct {
	Listener *Listener // nil accepts no leaf nodes
	Remotes  []Remote

	Reconnect     time.Duration // pause before a remote is dialed again
	WriteDeadline time.Duration // a peer that reads nothing for this long is disconnected; 0 is the broker's
	// Isolate keeps the subscriptions of each leaf node from all others.
	Isolate bool

	// Identity tells a server without a name from others, and stays the same over restarts.
	Identity string
	// Unacknowledged, if set, returns "STREAM.CONSUMER" for each consumer of the account that waits for
	// acknowledgements. It may block until ctx ends.
	Unacknowledged func(ctx context.Context, account string) []string
	// ExportTargets, if set, returns the hub's streams to which an edge exports a message that it has
	// stored. CopyTargets is set with it, and returns those to which it exports a copy of the message.
	// StreamTakes, if set, reports whether a stream has a subject. None may block.
	ExportTargets func(account string, subject []byte) []string
	CopyTargets   func(account string, subject []byte) []string
	StreamTakes   func(account, stream, subject string) bool
	// Gateways says that other clusters may have consumers, which Unacknowledged does not list.
	Gateways bool

	// Claim, if set, decides whether an accepted connection may serve its remote. It runs after the
	// login, and after this server has closed an older connection of the same peer. It may block
	// until ctx ends. If it returns an error, the peer is refused and tries again later: as a
	// duplicate, unless the error is [ErrAccountFull]. Otherwise release is called when the connection
	// has ended. The owner may end the connection at any time with [Server.Kick]. See [Info.Key].
	Claim func(ctx context.Context, c Info) (release func(), err error)
	// Names, if set, decides whether an accepted peer gets the requests for its JetStream domain.
	Names *names.Directory
	// OnConnect and OnDisconnect, if set, are called for each connection that completes its
	// handshake. They must not block.
	OnConnect    func(Info)
	OnDisconnect func(c Info, why error)

	Log *slog.Logger // nil discards
}

// Listener says how leaf nodes are accepted. A reload does not change Host, Port and NoListen.
type Listener struct {
	Host     string // "" is all interfaces
	Port     int    // 0 is DefaultPort; -1 lets the system choose
	NoListen bool   // no port: connections come only through [Server.Serve]

	// URLs, if set, returns the "host:port" addresses that peers may also dial. See also
	// [Server.AnnounceURLs].
	URLs func() []string

	TLS        *tls.Config
	TLSOptions broker.TLSOptions // Optional is ignored

	// Users, if not empty, are the only logins. Otherwise a peer logs in like a client of the type
	// LEAFNODE or LEAFNODE_WS. A single "user" and "password" is a list of one.
	Users []broker.User
	// Account is the account of a peer whose login names none.
	Account     string
	AuthTimeout time.Duration // 0 is 2 s, or with TLS its timeout plus 1 s

	Compression Compression
	MinVersion  string // the oldest nats-server that is accepted, such as "2.10.0"; "" is any
}

// Remote is a server that this one joins as a leaf node. A reload keeps its connection unless
// Account, URLs, the login, Hub, the denials, the isolation, Compression, Proxy or what TLS trusts change.
type Remote struct {
	// URLs are the addresses of one server or cluster. The schemes "nats-leaf", "nats" and "tls" are
	// dialed over TCP. A URL may hold a user and password, or a token.
	URLs             []*url.URL
	NoRandomize      bool // dial the URLs in their order
	IgnoreDiscovered bool // do not dial the addresses that the peer announces

	Account     string // the local account; "" is the global one
	Credentials string // path of a file with a user JWT and its seed; read for each connection
	NKeySeed    string

	// TLS is used if it is set, if the scheme is "tls", or if the peer requires it. An empty
	// ServerName is taken from the URL.
	TLS        *tls.Config
	TLSFirst   bool
	TLSTimeout time.Duration

	DenyImports, DenyExports []string
	Hub                      bool // the roles are reversed: the peer counts as the leaf node
	Isolate                  bool // the peer does not learn the subscriptions of other leaf nodes
	RequestIsolation         bool // ask the peer to keep those of its other leaf nodes from this server
	Compression              Compression

	DialTimeout, FirstInfoTimeout time.Duration

	// Proxy names the proxy that Dial uses, if any.
	Proxy string
	// Dial, if set, opens the connection in place of TCP, such as through a proxy. For "ws" and "wss"
	// it must be set. It then returns the stream inside the WebSocket, and TLS is not applied again.
	// ctx has no deadline: Dial applies its own.
	Dial func(ctx context.Context, u *url.URL) (net.Conn, error)
}

// The modes of [Compression].
const (
	CompressionOff          = "off"
	CompressionAccept       = "accept" // use the mode that the peer asks for
	CompressionAuto         = "s2_auto"
	CompressionUncompressed = "s2_uncompressed"
	CompressionFast         = "s2_fast"
	CompressionBetter       = "s2_better"
	CompressionBest         = "s2_best"
)

// Compression says how this side compresses what it sends. It is always off over WebSocket, where
// nats-server would compress the frames themselves, which is no longer WebSocket.
type Compression struct {
	Mode string // "" is CompressionAuto
	// RTTThresholds are the longest round-trip times at which CompressionAuto chooses uncompressed,
	// fast and better. 0 skips a mode. The default is 10, 50 and 100 ms.
	RTTThresholds []time.Duration
}

// Via describes a connection that another listener has accepted; see [Server.Serve].
type Via struct {
	WebSocket bool
	TLS       *tls.ConnectionState // nil without TLS
}

// Info is a snapshot of one connection.
type Info struct {
	ID        uint64 // unique among the broker's clients and leaves
	Solicited bool   // this server dialed
	Spoke     bool   // this server is the leaf node, and the peer its hub
	Isolated  bool
	WebSocket bool
	TLS       bool

	Account string // the local account
	User    string // the user name or nkey of an accepted peer

	// What the peer says about itself.
	Name, ServerID, Cluster, Domain, Version, RemoteAccount string

	IP   string
	Port int

	Start       time.Time
	RTT         time.Duration
	Compression string // the mode in which this side sends

	InMsgs, OutMsgs, InBytes, OutBytes uint64
	Dropped                            Drops
	Pending                            int64 // bytes that wait to be written
	Subscriptions                      int   // subjects that the peer has subscribed to; see [Server.Subjects]
}

// Key identifies the remote that an accepted connection serves. Each server of a leaf cluster has its
// own connection with that key. All must end at one node, which sends nothing back to the cluster
// that it came from.
func (c Info) Key() string {
	cluster := c.Cluster
	if cluster == "" {
		cluster = c.Name
	}
	return c.Account + "\n" + c.User + "\n" + cluster + "\n" + c.RemoteAccount
}

// Excluded is a server that a node has refused, because Node serves the server's cluster.
type Excluded struct{ Name, Account, Node string }

// RemoteStatus says how one of [Options.Remotes] is doing.
type RemoteStatus struct {
	Account   string
	URL       string // the address that was dialed last, without its login
	Connected bool
	Since     time.Time // when Connected last changed
	Err       error     // why the last connection or attempt ended; nil while connected
}

// Stats are the counters of all connections since the start.
type Stats struct {
	Connections                        int // connected now
	Total                              uint64
	InMsgs, OutMsgs, InBytes, OutBytes uint64
	Slow, Stale, AuthErrors, Loops     uint64
	Dropped                            Drops
}
