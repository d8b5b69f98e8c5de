package broker

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"petiole/internal/base/network"
)

// ListenerOptions configure the port for MQTT or for WebSocket. A reload does not change Host and
// Port.
type ListenerOptions struct {
	Host string // "" is all interfaces
	Port int    // -1 lets the system choose

	TLS        *tls.Config // if not nil, connections begin with TLS; Options.TLS does not apply
	TLSOptions TLSOptions  // Optional, First and Fallback are ignored

	// User and Password, or Token, replace all logins of the server on this port. NoAuthUser replaces
	// the server's token and its user for clients without credentials.
	User, Password, Token, NoAuthUser string
	AuthTimeout                       time.Duration // 0 is Options.AuthTimeout
}

func (l *ListenerOptions) hasLogin() bool { return l.User != "" || l.Token != "" || l.NoAuthUser != "" }

// listener holds the TLS and login options of one connection type, such as TCP or in-process. It is
// immutable, like the settings that contain it; a reload replaces it.
type listener struct {
	tls           *tls.Config // nil if the listener does not offer TLS
	tlsOptions    TLSOptions
	proxyProtocol bool // see Options.ProxyProtocol
	auth          *auth
	authTimeout   time.Duration
	pingInterval  time.Duration
	guarded       bool // it refuses strangers only because of [guardWebSocket]
}

// needsCert reports whether each client must present a certificate.
func (l *listener) needsCert() bool {
	return l.tls != nil && l.tls.ClientAuth >= tls.RequireAnyClientCert
}

// newListeners returns the listeners by connection type. In-process clients log in like TCP clients,
// but have neither TLS nor a proxy.
func newListeners(o *Options, a *auth) (map[string]*listener, error) {
	mqttOptions, wsOptions := cmp.Or(o.MQTT, &ListenerOptions{}), cmp.Or(o.WebSocket, &WebSocketOptions{})
	mqtt, err := newListener(o, a, mqttOptions)
	if err != nil {
		return nil, fmt.Errorf("mqtt: %w", err)
	}
	if m := o.MQTTLogins; m != nil {
		mqtt.auth.mqtt, mqtt.auth.noAnonymous = m, m.Passwords != nil || o.RequireLogin
		mqtt.auth.guests = mqtt.auth.guests && m.Passwords == nil
		if m.Passwords != nil && mqttOptions.NoAuthUser == "" {
			mqtt.auth.noAuth = nil
		}
	}
	ws, err := newListener(o, a, &wsOptions.ListenerOptions)
	if err != nil {
		return nil, fmt.Errorf("websocket: %w", err)
	}
	ws.tlsOptions.Timeout = wsOptions.HandshakeTimeout
	ws.pingInterval = cmp.Or(wsOptions.PingInterval, o.PingInterval)

	plainLogins := *mqtt.auth
	plainLogins.mapUsers = false
	plain := listener{auth: &plainLogins, authTimeout: mqtt.authTimeout, pingInterval: mqtt.pingInterval}
	if mqtt.needsCert() {
		plain.auth = plain.auth.withoutAnonymous()
	}
	ports := map[string]*listener{
		ConnStandard:  {tls: o.TLS, tlsOptions: o.TLSOptions, proxyProtocol: o.ProxyProtocol, auth: a, authTimeout: o.AuthTimeout, pingInterval: o.PingInterval},
		ConnInProcess: {auth: a, authTimeout: o.AuthTimeout, pingInterval: o.PingInterval},
		ConnMQTT:      mqtt,
		ConnWebSocket: ws,
		ConnMQTTWS:    mqttOverWebSocket(mqtt, ws, mqttOptions, &wsOptions.ListenerOptions),
		PortMQTTPlain: &plain,
	}
	guardWebSocket(o, ports)
	return ports, nil
}

// mqttOverWebSocket returns the listener for /mqtt. It has the TLS of WebSocket and the logins of MQTT. A client
// without credentials must satisfy both ports, so that neither opens the other.
func mqttOverWebSocket(mqtt, ws *listener, mqttOwn, wsOwn *ListenerOptions) *listener {
	l, a := *ws, *mqtt.auth
	if a.on() {
		l.authTimeout = mqtt.authTimeout
	}
	l.auth, a.mapUsers = &a, a.mapUsers || ws.auth.mapUsers
	switch open := a.noAuth != nil || a.mqtt != nil && a.mqtt.Anonymous; {
	case !a.on() && ws.auth.on():
		a = *ws.auth
		a.mqtt = mqtt.auth.mqtt.withoutAnonymous()
	case !open:
	case wsOwn.User != "" || wsOwn.Token != "":
		a = *a.withoutAnonymous()
		a.mqtt, a.second = a.mqtt.withoutAnonymous(), ws.auth
	case wsOwn.NoAuthUser != "" && mqttOwn.NoAuthUser == "" && (a.noAuth == nil || !slices.Contains(a.noAuth.ConnTypes, ConnMQTTWS)):
		a.mqtt, a.noAuth, a.guests = a.mqtt.withoutAnonymous(), ws.auth.noAuth, false
	}
	// A certificate names no user here, because WebSocket may trust other authorities than MQTT.
	if mqtt.needsCert() && (!ws.needsCert() || a.mqtt != nil && a.mqtt.CommonName) {
		a = *a.withoutAnonymous()
		a.mqtt = a.mqtt.withoutAnonymous()
	}
	return &l
}

// withoutAnonymous returns the logins for a port beside one that demands a login. A certificate
// is one, so a client without it needs another.
func (a *auth) withoutAnonymous() *auth {
	logins := *a
	logins.noAuth, logins.guests, logins.noAnonymous = nil, false, true
	return &logins
}

// PortMQTTPlain names the port of [Options.MQTTPlain] where other ports are named by their connection
// type. Its clients have the type [ConnMQTT].
const PortMQTTPlain = "MQTT_PLAIN"

// newListener compiles the options of one port. a holds the server's logins.
func newListener(o *Options, a *auth, own *ListenerOptions) (*listener, error) {
	if own.hasLogin() {
		with := Options{Users: o.Users, AuthToken: own.Token, NoAuthUser: own.NoAuthUser, Admit: o.Admit}
		switch {
		case own.User != "":
			with.Users = []User{{Name: own.User, Password: own.Password}}
		case own.Token != "":
			with.Users = nil
		}
		var err error
		if a, err = newAuth(&with); err != nil {
			return nil, err
		}
	}
	logins := *a
	logins.mapUsers = own.TLS != nil && own.TLSOptions.MapUsers
	return &listener{
		tls: own.TLS, auth: &logins, authTimeout: cmp.Or(own.AuthTimeout, o.AuthTimeout), pingInterval: o.PingInterval,
		tlsOptions: TLSOptions{
			First: true, Timeout: cmp.Or(own.TLSOptions.Timeout, DefaultTLSTimeout), Pinned: own.TLSOptions.Pinned, RateLimit: own.TLSOptions.RateLimit,
		},
	}, nil
}

// connType returns the client's connection type. That of a WebSocket connection changes when the
// handshake selects MQTT.
func (c *client) connType() string {
	if c.kind == ConnWebSocket && c.foreign.Load() != nil {
		return ConnMQTTWS
	}
	return c.kind
}

// listener returns the TLS and login options that the given settings have for the client's
// connection type.
func (c *client) listener(set *settings) *listener {
	if c.attached {
		return set.listeners[ConnInProcess]
	}
	if c.plainPort {
		return set.listeners[PortMQTTPlain]
	}
	return set.listeners[c.connType()]
}

// ListenError says that a port could not be opened.
type ListenError struct {
	ConnType string // ConnStandard, ConnWebSocket or ConnMQTT
	Addr     string
	Err      error
}

func (e *ListenError) Error() string { return listenError(e.Addr, e.Err).Error() }
func (e *ListenError) Unwrap() error { return e.Err }

// Network returns [Options.Network], or the system's.
func (s *Server) Network() network.Network { return network.Or(s.set.Load().Network) }

// listen opens all configured ports, or none. It returns them by connection type.
func listen(o *Options) (map[string]net.Listener, error) {
	ports := map[string]*ListenerOptions{ConnMQTT: o.MQTT, PortMQTTPlain: o.MQTTPlain}
	if !o.NoListen {
		ports[ConnStandard] = &ListenerOptions{Host: o.Host, Port: o.Port}
	}
	if o.WebSocket != nil {
		ports[ConnWebSocket] = &o.WebSocket.ListenerOptions
	}
	open := map[string]net.Listener{}
	for _, kind := range []string{ConnStandard, ConnWebSocket, ConnMQTT, PortMQTTPlain} {
		p := ports[kind]
		if p == nil {
			continue
		}
		addr := net.JoinHostPort(cmp.Or(p.Host, "0.0.0.0"), strconv.Itoa(max(p.Port, 0)))
		ln, err := network.Or(o.Network).Listen(addr)
		if err != nil {
			closeAll(open)
			return nil, &ListenError{kind, addr, err}
		}
		open[kind] = ln
	}
	return open, nil
}

func closeAll(ports map[string]net.Listener) {
	for _, ln := range ports {
		_ = ln.Close()
	}
}

// ListenAddr returns the address of the port for [ConnStandard], [ConnWebSocket] or [ConnMQTT]. It is
// nil before Start, and if there is no such port.
func (s *Server) ListenAddr(connType string) *net.TCPAddr {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ln := s.ports[connType]; ln != nil {
		addr, _ := ln.Addr().(*net.TCPAddr)
		return addr
	}
	return nil
}

// schemes holds the URL schemes of each port, without and with TLS.
var schemes = map[string][2]string{ConnStandard: {"nats", "tls"}, ConnWebSocket: {"ws", "wss"}, ConnMQTT: {"mqtt", "mqtts"}, PortMQTTPlain: {"mqtt"}}

// URL returns a URL under which clients on this machine reach a port, such as
// "mqtt://127.0.0.1:1883". It is empty if [Server.ListenAddr] is nil.
func (s *Server) URL(connType string) string {
	addr := s.ListenAddr(connType)
	if addr == nil {
		return ""
	}
	scheme := schemes[connType][0]
	if s.set.Load().listeners[connType].tls != nil {
		scheme = schemes[connType][1]
	}
	return scheme + "://" + DialAddr(addr.String())
}

// ConnsByType returns the number of connected clients of each connection type.
func (s *Server) ConnsByType() map[string]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	counts := map[string]int{}
	for _, c := range s.clients {
		counts[c.connType()]++
	}
	return counts
}
