package node

import (
	"cmp"
	"net"
	"strconv"
	"strings"

	"petiole/internal/base/network"
	"petiole/internal/config"
	"petiole/internal/nats/broker"
)

// A Port says where a program would listen, and who could log in there.
type Port struct{ Name, Addr, Who string }

// Ports describes the ports of a configuration that has passed [Check].
func Ports(c *config.Config) (list []Port) {
	add := func(name, listener, host string, port int, who ...string) {
		number := strconv.Itoa(port)
		if port < 0 {
			number = "any"
		}
		text := cmp.Or(strings.Join(who, "; "), "nobody")
		if c.Confines(listener) {
			text += "; it has no login and no host, so it serves only this machine"
		}
		list = append(list, Port{name, net.JoinHostPort(cmp.Or(host, config.AllAddresses), number), text})
	}
	logins := clientLogins(c)
	if !c.NoListen {
		add("nats", "clients", c.Host, c.Port, logins(broker.ConnStandard)...)
	}
	m, w := c.MQTT, c.WebSocket
	if m != nil && m.Port != 0 {
		add("mqtt", "mqtt", m.Host, m.Port, logins(broker.ConnMQTT)...)
	}
	if m != nil && m.PlainPort != 0 {
		add("plain mqtt", config.PlainMQTT, m.PlainHost, m.PlainPort, logins(broker.PortMQTTPlain)...)
	}
	if w != nil {
		add("websocket", "websocket", w.Host, w.Port, logins(broker.ConnWebSocket)...)
	}
	if w != nil && m != nil {
		add("websocket /mqtt", "websocket", w.Host, w.Port, logins(broker.ConnMQTTWS)...)
	}
	if l := &c.LeafNodes; l.Port != 0 && len(l.Users) > 0 {
		add("leafnodes", "leafnodes", l.Host, l.Port, "the users of that block")
	} else if l.Port != 0 {
		add("leafnodes", "leafnodes", l.Host, l.Port, "as for nats")
	}
	if h := &c.HTTP; h.On() {
		add("http", "http", h.Host, cmp.Or(h.Port, h.TLSPort), pageLogins(h))
	}
	if e := c.Edges; e != nil {
		add("edges", "", e.Host, e.Port, "invited edges, and the logins of that block")
	}
	if l := c.Cluster; l != nil {
		add("cluster", "", l.Host, l.Port, "the cluster's nodes")
	}
	if l := c.Gateway; l != nil {
		add("gateway", "", l.Host, l.Port, "other clusters")
	}
	return list
}

func pageLogins(h *config.HTTP) string {
	if h.Login == config.LoginNever || h.Login == config.LoginAuto && network.IsLoopback(h.Host) {
		return "anyone"
	}
	return "those with a login for monitoring"
}

// clientLogins returns a function that says who can log in at one of the broker's ports.
func clientLogins(c *config.Config) func(port string) []string {
	listed, _ := broker.Logins(new(brokerOptions(c))) // Check has reported wrong options
	return func(port string) []string {
		switch {
		case c.Operator != nil:
			return []string{"users with a JWT"}
		case c.Auth.Callout != nil:
			return append(listed[port], "whom the auth callout admits")
		case c.Link.Clients:
			return append(listed[port], "the users of the hub's plan")
		}
		return listed[port]
	}
}
