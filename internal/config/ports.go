package config

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"petiole/internal/base/network"
	"petiole/internal/nats/access/guard"
)

// ClientPort holds what the blocks `websocket` and `mqtt` have in common: a port for clients with TLS
// and logins of its own.
type ClientPort struct {
	Host string
	Port int  // -1 lets the system choose
	TLS  *TLS // nil: plain TCP; the top-level `tls` does not apply

	// If one of User, Token and NoAuthUser is set, the three replace their top-level counterparts.
	User, Password, Token string
	NoAuthUser            string
	AuthTimeout           time.Duration // 0: that of the top-level `authorization`
}

func (p *ClientPort) keys(tlsTimeout time.Duration) []key {
	return []key{
		{names: []string{"listen"}, accepts: `"host:port" or a port, 1 to 65535, or -1 for one the system chooses`, set: listenKey(&p.Host, &p.Port)},
		{names: []string{"host", "net"}, accepts: "a host name or address", set: nonEmpty(&p.Host)},
		{names: []string{"port"}, accepts: httpPortAccepted, set: func(d *decoder, v value, accepts string) {
			if v.raw != int64(0) {
				portKey(&p.Port)(d, v, accepts)
			}
		}},
		{names: []string{"tls"}, accepts: "a block { cert_file, key_file, ca_file, ... }", set: serverTLSKey(&p.TLS, func(t *TLS) []key {
			t.Timeout = tlsTimeout
			return append(ignored(map[string]string{"handshake_first": "connections to this port always begin with TLS"}), clientTLSKeys(t)...)
		})},
		{names: []string{"authorization", "authentication"}, accepts: "a block { user, password } or { token }", set: p.authorization},
		{names: []string{"no_auth_user"}, accepts: "a name from authorization.users or of an account", set: optional(loginKey(&p.NoAuthUser))},
	}
}

func (p *ClientPort) authorization(d *decoder, v value, _ string) {
	d.block(v, append([]key{
		{names: []string{"user", "username"}, accepts: "a user name", set: loginKey(&p.User)},
		{names: []string{"password", "pass"}, accepts: "a password or its bcrypt hash", hidden: true, set: secretKey(&p.Password)},
		{names: []string{"token"}, accepts: "a token or its bcrypt hash", hidden: true, set: secretKey(&p.Token)},
		{names: []string{"timeout"}, accepts: `seconds, or a duration such as "2s"`, set: durationKey(&p.AuthTimeout, 1)},
	}, unsupported(map[string]string{
		"users": "list them in the top-level `authorization`, and limit them with `allowed_connection_types`",
	})...))
	switch {
	case p.User != "" && p.Token != "":
		d.fail(v, "user and token exclude each other", "", "keep one of them")
	case p.User == "" && p.Password != "":
		d.fail(v, "password without user", "", "add user")
	case p.User != "" && p.Password == "":
		d.fail(v, "user without password", "", "add password")
	}
}

// decode decodes a block with the common keys and the given ones. It reports whether the block is
// valid and opens a port. tlsTimeout is the default of that key.
func (p *ClientPort) decode(d *decoder, v value, tlsTimeout time.Duration, own []key) bool {
	before := len(d.problems)
	if !d.block(v, append(p.keys(tlsTimeout), own...)) || len(d.problems) > before {
		return false
	}
	if p.Port == 0 {
		d.warn(v, "has no effect without a port", "add `port`")
	}
	return p.Port != 0
}

// namedPort is a configured ClientPort with the name of its block.
type namedPort struct {
	*ClientPort
	block string
}

func (c *Config) clientPorts() (ports []namedPort) {
	if c.WebSocket != nil {
		ports = append(ports, namedPort{&c.WebSocket.ClientPort, "websocket"})
	}
	if c.MQTT != nil {
		ports = append(ports, namedPort{&c.MQTT.ClientPort, "mqtt"})
	}
	return ports
}

// checkPorts validates the ports' logins against the top-level ones.
func (d *decoder) checkPorts(c *Config, at func(string) value) {
	for _, p := range c.clientPorts() {
		own := p.User != "" || p.Token != ""
		switch {
		case own && c.Operator != nil:
			d.fail(at(p.block+".authorization"), "cannot be combined with an operator, whose JWTs define all users", "", "remove it")
		case own && len(c.Auth.Users) > 0:
			d.fail(at(p.block+".authorization"), "user and token exclude a list of users", "",
				"move that login into the list, and limit it with `allowed_connection_types`")
		case p.NoAuthUser != "" && !c.hasUser(p.NoAuthUser):
			d.fail(at(p.block+".no_auth_user"), "there is no user "+show(p.NoAuthUser), "a name from authorization.users or of an account", "")
		}
	}
	if c.MQTT == nil || c.WebSocket == nil || c.MQTT.NoAuthUser != "" {
		return
	}
	top, web := c.user(c.Auth.NoAuthUser), c.user(c.WebSocket.NoAuthUser)
	if top != nil && web != nil && top.Account != web.Account && len(top.ConnTypes) == 0 {
		d.warn(at("websocket.no_auth_user"), "also applies to MQTT over WebSocket, whose clients then cannot reach their sessions in the account of "+show(c.Auth.NoAuthUser),
			"give that user `allowed_connection_types`: with MQTT_WS they stay in its account")
	}
}

func (c *Config) hasUser(name string) bool { return c.user(name) != nil }

// user returns the user of that name or nkey, or nil.
func (c *Config) user(name string) *User {
	i := slices.IndexFunc(c.Auth.Users, func(u User) bool { return u.Name == name || u.Nkey == name })
	if i < 0 || name == "" {
		return nil
	}
	return &c.Auth.Users[i]
}

// needsPassword reports whether no port admits the named user without a password.
func (c *Config) needsPassword(user string) bool {
	ports := append(c.clientPorts(), namedPort{ClientPort: &ClientPort{TLS: c.TLS, NoAuthUser: c.Auth.NoAuthUser}})
	if l := &c.LeafNodes; l.Port != 0 && len(l.Users) == 0 {
		ports = append(ports, namedPort{ClientPort: &ClientPort{TLS: l.TLS}})
	}
	forBridge := func(b Bridge) bool { return b.As == user }
	if c.MQTT != nil && (c.MQTT.Logins.CommonName || slices.ContainsFunc(c.MQTT.Bridges, forBridge)) {
		return false
	}
	return !slices.ContainsFunc(ports, func(p namedPort) bool { return p.NoAuthUser == user || p.TLS != nil && p.TLS.Map })
}

// connTypes returns the connection types that clients can use.
func (c *Config) connTypes() []string {
	types := []string{"STANDARD", "IN_PROCESS"}
	if c.WebSocket != nil {
		types = append(types, "WEBSOCKET")
	}
	if c.MQTT != nil {
		types = append(types, "MQTT")
	}
	if c.MQTT != nil && c.WebSocket != nil {
		types = append(types, "MQTT_WS")
	}
	if c.LeafNodes.Port != 0 {
		types = append(types, "LEAFNODE")
	}
	if c.LeafsOverWebSocket() {
		types = append(types, "LEAFNODE_WS")
	}
	return types
}

// openPorts returns a warning for the ports of leaf nodes and of monitoring, if anyone on the network can
// use them. For the ports of clients, see [Config.ListenerWarnings].
func (c *Config) openPorts() (warnings []string) {
	warn := func(port int, remedy string) { warnings = append(warnings, openPort(port, remedy)) }
	if l := &c.LeafNodes; l.Port != 0 && !network.IsLoopback(l.Host) && (l.TLS == nil || !l.TLS.Verify) {
		if !c.leafNeedsLogin() {
			warn(l.Port, "add `authorization`, or "+c.hostIn("leafnodes", Loopback))
		} else if len(l.Users) == 0 && c.unrestricted(c.Auth.NoAuthUser, "LEAFNODE") {
			warn(l.Port, restrictGuests+c.hostIn("leafnodes", Loopback))
		}
	}
	if h := &c.HTTP; h.On() && h.Login == LoginNever && !network.IsLoopback(h.Host) {
		warn(cmp.Or(h.Port, h.TLSPort), "remove `http_login: never`, or listen on 127.0.0.1 only")
	}
	return warnings
}

const restrictGuests = "give the `no_auth_user` `permissions`, or "

// unrestricted reports whether the named user may use every subject of its account, over a
// connection of that type.
func (c *Config) unrestricted(user, connType string) bool {
	return user != "" && slices.ContainsFunc(c.Auth.Users, func(u User) bool {
		return (u.Name == user || u.Nkey == user) && u.Permissions.allowAll() && (len(u.ConnTypes) == 0 || slices.Contains(u.ConnTypes, connType))
	})
}

// allowAll reports whether p restricts nothing. p may be nil.
func (p *Permissions) allowAll() bool {
	return p == nil || guard.Permission(p.Publish).AllowsAll() && guard.Permission(p.Subscribe).AllowsAll() && (p.Responses == nil || len(p.Publish.Allow) > 0)
}

func openPort(port int, remedy string) string {
	name := fmt.Sprintf("port %d", port)
	if port < 0 {
		name = "the chosen port"
	}
	return fmt.Sprintf("anyone who reaches %s of this machine may connect without a login: %s", name, remedy)
}

// Opening says why a port admits a client without a login to all subjects.
type Opening int

// The reasons.
const (
	Closed       Opening = iota
	NoLogins             // the port checks no login
	ByNoAuthUser         // no_auth_user has no limits
	ByAnonymous          // allow_anonymous has no limits
)

// howToClose has the beginning of each reason's remedy.
var howToClose = map[Opening]string{NoLogins: "add `authorization`, or ", ByNoAuthUser: restrictGuests, ByAnonymous: "limit `allow_anonymous` with `acl_file`, or "}

// Openings has the broker's verdict on each port for clients.
type Openings struct{ NATS, WebSocket, MQTTOverWebSocket, MQTT, PlainMQTT Opening }

// ListenerWarnings is [Config.Exposure] with the open ports for clients that the network can reach.
func (c *Config) ListenerWarnings(open Openings) []string {
	warnings := c.Exposure()
	warn := func(why Opening, host string, port int, toLoopback string) {
		if why == Closed || network.IsLoopback(host) {
			return
		}
		warnings = append(warnings, openPort(port, howToClose[why]+toLoopback))
	}
	if w := c.WebSocket; w != nil && open.WebSocket != Closed {
		warn(open.WebSocket, w.Host, w.Port, c.hostIn("websocket", Loopback))
	} else if w != nil && c.MQTT != nil {
		warn(open.MQTTOverWebSocket, w.Host, w.Port, c.hostIn("websocket", Loopback)+", which serves MQTT too")
	}
	if m := c.MQTT; m != nil {
		warn(open.MQTT, m.Host, m.Port, c.hostIn("mqtt", Loopback))
		if m.PlainPort != 0 {
			warn(open.PlainMQTT, m.PlainHost, m.PlainPort, "put 127.0.0.1 into `plain_listen`")
		}
	}
	if !c.NoListen {
		warn(open.NATS, c.Host, c.Port, "listen on 127.0.0.1 only")
	}
	return warnings
}
