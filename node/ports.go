package node

import (
	"cmp"
	"errors"
	"log/slog"
	"strings"

	"petiole/internal/config"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/websocket"
	"petiole/node/ops/admin"
)

// This file wires the ports for WebSocket and MQTT.

func listenerOptions(p *config.ClientPort) *broker.ListenerOptions {
	o := &broker.ListenerOptions{
		Host: p.Host, Port: p.Port, User: p.User, Password: p.Password, Token: p.Token, NoAuthUser: p.NoAuthUser, AuthTimeout: p.AuthTimeout,
	}
	if t := p.TLS; t != nil {
		o.TLS = t.Config
		o.TLSOptions = broker.TLSOptions{Timeout: t.Timeout, MapUsers: t.Map && p.User == "", Pinned: t.Pinned, RateLimit: t.RateLimit}
	}
	return o
}

// addPorts translates the configured ports into the broker's options.
func addPorts(o *broker.Options, c *config.Config) {
	if w := c.WebSocket; w != nil {
		o.WebSocket = &broker.WebSocketOptions{
			ListenerOptions: *listenerOptions(&w.ClientPort),
			Upgrade:         websocket.Options{SameOrigin: w.SameOrigin, Origins: w.Origins, Compression: w.Compression, Headers: w.Headers, Plain: w.HTTP},
			AnyOrigin:       w.AnyOrigin,
			Advertise:       w.Advertise, HandshakeTimeout: w.HandshakeTimeout, PingInterval: w.PingInterval,
			JWTCookie: w.JWTCookie, UserCookie: w.UserCookie, PasswordCookie: w.PasswordCookie, TokenCookie: w.TokenCookie,
		}
	}
	if c.MQTT != nil {
		l := &c.MQTT.Logins
		o.MQTT = listenerOptions(&c.MQTT.ClientPort)
		if c.Auth.Callout == nil { // the timeout also limits the wait for that service
			o.MQTT.AuthTimeout = cmp.Or(c.MQTT.AuthTimeout, c.Auth.Timeout, config.DefaultMQTTTimeout)
		}
		o.MQTTLogins = &broker.MQTTLogins{
			Passwords: l.Passwords, Anonymous: l.Anonymous, CommonName: l.CommonName, Account: l.Account, ACL: l.ACL, Permissions: permissions(l.Permissions),
		}
		if c.MQTT.PlainPort != 0 {
			o.MQTTPlain = &broker.ListenerOptions{Host: c.MQTT.PlainHost, Port: c.MQTT.PlainPort}
		}
	}
}

// settleHosts chooses the hosts of a configuration that does not run yet. A second call changes nothing.
func settleHosts(c *config.Config) {
	_ = c.SettleHosts(openings(c), nil) // only a reload can fail
}

// ListenerWarnings returns a warning for each port that anyone on the network may use.
func ListenerWarnings(c *config.Config) []string { return c.ListenerWarnings(openings(c)) }

// openings asks the broker which ports would admit a client without a login.
func openings(c *config.Config) config.Openings {
	if c.Operator != nil { // every client needs a JWT
		return config.Openings{}
	}
	open, _ := broker.Strangers(new(brokerOptions(c))) // Check and Start report wrong options
	why := func(port string) config.Opening {
		switch u, ok := open[port]; {
		case !ok:
			return config.Closed
		case u == nil || u.Name == broker.Guest:
			return config.NoLogins
		case u.Name+u.NKey == "":
			return config.ByAnonymous
		}
		return config.ByNoAuthUser
	}
	return config.Openings{
		NATS: why(broker.ConnStandard), WebSocket: why(broker.ConnWebSocket),
		MQTT: why(broker.ConnMQTT), MQTTOverWebSocket: why(broker.ConnMQTTWS), PlainMQTT: why(broker.PortMQTTPlain),
	}
}

// renewCertificates makes all ports for clients follow changes of their certificate files.
func renewCertificates(o *broker.Options, c *config.Config, log *slog.Logger) {
	o.TLS = renewingTLS(c.TLS, log)
	if c.WebSocket != nil {
		o.WebSocket.TLS = renewingTLS(c.WebSocket.TLS, log)
	}
	if c.MQTT != nil {
		o.MQTT.TLS = renewingTLS(c.MQTT.TLS, log)
	}
}

// comparablePort returns p without the loaded certificates. Their digest stands for them.
func comparablePort(p config.ClientPort) config.ClientPort {
	p.TLS = comparableTLS(p.TLS)
	return p
}

func comparableTLS(t *config.TLS) *config.TLS {
	if t == nil {
		return nil
	}
	names := *t
	names.Config = nil
	return &names
}

// startError adds the remedy and the exit code to an error of [broker.Server.Start].
func startError(err error) error {
	var failed *broker.ListenError
	if !errors.As(err, &failed) {
		return Exit(ExitUnavailable, err)
	}
	setting := map[string]string{broker.ConnStandard: "-p", broker.ConnWebSocket: "websocket { listen }", broker.ConnMQTT: "mqtt { listen }", broker.PortMQTTPlain: "mqtt { plain_listen }"}
	return listenError(strings.TrimSuffix(failed.Addr, ":0"), setting[failed.ConnType], err) // omit the port if the system chooses it
}

// describePorts adds the ports for WebSocket and leaf nodes, and all addresses, to a status.
func (n *Node) describePorts(st *admin.Status) {
	conns := n.Broker.ConnsByType()
	if url := n.Broker.URL(broker.ConnWebSocket); url != "" {
		st.WebSocket = &admin.WebSocket{URL: url, Connections: conns[broker.ConnWebSocket] + conns[broker.ConnMQTTWS]}
	}
	st.Listen = map[string]string{}
	for _, l := range n.listeners() {
		st.Listen[l.name] = l.addr
	}
	st.LeafNodes = n.describeLeafs()
}
