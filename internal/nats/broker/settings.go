package broker

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/nats-io/nkeys"
)

// settings are validated and compiled [Options] with defaults filled in. They are immutable; a
// reload replaces them.
type settings struct {
	Options
	auth      *auth                // the credentials configured in Options
	listeners map[string]*listener // by connection type
	made      time.Time
	accounts  map[string]*accountSettings // by name

	advertHost string // the host and port from Options.Advertise
	advertPort int

	inForce context.Context // ends when a reload has replaced the settings
	retire  context.CancelFunc
}

// defaultConnectLine makes room for logins with a JWT or an ML-DSA key, unless MaxControlLine has been lowered.
func (o *Options) defaultConnectLine() int {
	const roomy = 64 << 10
	hasLongKey := func(u User) bool { return u.NKey != "" && nkeys.Algorithm(u.NKey).IsPostQuantum() }
	longLogins := o.Admit != nil || slices.ContainsFunc(o.Users, hasLongKey)
	if longLogins && o.MaxControlLine >= DefaultMaxControlLine {
		return max(o.MaxControlLine, roomy)
	}
	return o.MaxControlLine
}

func newSettings(opts Options) (*settings, error) {
	set := &settings{Options: opts, made: time.Now()}
	o := &set.Options
	o.Host = cmp.Or(o.Host, "0.0.0.0")
	o.Port = cmp.Or(o.Port, DefaultPort)
	o.Version = cmp.Or(o.Version, DefaultVersion)
	o.MaxPayload = cmp.Or(o.MaxPayload, DefaultMaxPayload)
	o.MaxControlLine = cmp.Or(o.MaxControlLine, DefaultMaxControlLine)
	o.MaxConnectLine = cmp.Or(o.MaxConnectLine, o.defaultConnectLine())
	o.MaxPending = cmp.Or(o.MaxPending, DefaultMaxPending)
	o.MaxConn = cmp.Or(o.MaxConn, DefaultMaxConn)
	o.PingInterval = cmp.Or(o.PingInterval, DefaultPingInterval)
	o.MaxPingsOut = cmp.Or(o.MaxPingsOut, DefaultMaxPingsOut)
	o.WriteDeadline = cmp.Or(o.WriteDeadline, DefaultWriteDeadline)
	o.TLSOptions.Timeout = cmp.Or(o.TLSOptions.Timeout, DefaultTLSTimeout)
	if o.AuthTimeout == 0 {
		o.AuthTimeout = DefaultAuthTimeout
		if o.TLS != nil { // derive the login timeout from the TLS timeout: a network that is slow for handshakes is slow for logins too
			o.AuthTimeout = o.TLSOptions.Timeout + time.Second
		}
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	switch {
	case o.Port < -1 || o.Port > 65535:
		return nil, fmt.Errorf("port %d: not a TCP port; use 1 to 65535, or -1 for any free one", o.Port)
	case o.MaxPayload < 0 || o.MaxPayload > maxMaxPayload:
		return nil, fmt.Errorf("max_payload %d: not between 1 and %d bytes", o.MaxPayload, maxMaxPayload)
	case o.MaxControlLine < 64:
		return nil, fmt.Errorf("max_control_line %d: less than 64 bytes", o.MaxControlLine)
	case o.MaxPending < int64(o.MaxPayload):
		return nil, fmt.Errorf("max_pending %d: less than max_payload (%d), so that no client could get the largest message", o.MaxPending, o.MaxPayload)
	}
	if o.Advertise != "" {
		host, port, err := net.SplitHostPort(o.Advertise)
		n, numErr := strconv.Atoi(port)
		if err != nil || numErr != nil || n < 1 || n > 65535 {
			return nil, fmt.Errorf("client_advertise %q: not host:port", o.Advertise)
		}
		set.advertHost, set.advertPort = host, n
	}
	var err error
	if set.auth, err = newAuth(o); err != nil {
		return nil, err
	}
	if o.WebSocket != nil {
		ws := *o.WebSocket
		ws.HandshakeTimeout = cmp.Or(ws.HandshakeTimeout, DefaultHandshakeTimeout)
		o.WebSocket = &ws
	}
	if set.listeners, err = newListeners(o, set.auth); err != nil {
		return nil, err
	}
	if o.WebSocket != nil {
		set.confinePages()
	}
	if set.accounts, err = newAccounts(o); err != nil {
		return nil, err
	}
	set.inForce, set.retire = context.WithCancel(context.Background())
	return set, nil
}
