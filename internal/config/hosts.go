package config

import (
	"cmp"
	"slices"

	"petiole/internal/base/network"
)

// This file chooses the host of each port whose owner has named none.

// The hosts that a port can get by default.
const (
	AllAddresses = "0.0.0.0"
	Loopback     = "127.0.0.1"
)

// PlainMQTT is the listener of `plain_listen`.
const PlainMQTT = "mqtt_plain"

// A ConfinedPort listens on [Loopback], because it has neither a login nor a host.
type ConfinedPort struct {
	Listener  string   // its name in the status
	ConnTypes []string // of the clients that it serves
	Remedy    string   // opens it to other machines
}

// hostedPort is a listener with a default host.
type hostedPort struct {
	ConfinedPort
	key      string
	host     *string
	hasLogin bool
}

func (c *Config) hostedPorts(open Openings) []hostedPort {
	var ports []hostedPort
	add := func(listener, key, remedy string, host *string, hasLogin bool, connTypes ...string) {
		ports = append(ports, hostedPort{ConfinedPort{listener, connTypes, remedy}, key, host, hasLogin})
	}
	addBlock := func(block string, host *string, hasLogin bool, connTypes ...string) {
		add(block, block, c.hostIn(block, AllAddresses), host, hasLogin, connTypes...)
	}
	add("clients", "listen", c.hostIn("", AllAddresses), &c.Host, open.NATS != NoLogins, "STANDARD")
	if w := c.WebSocket; w != nil {
		mqttHasLogin := c.MQTT == nil || open.MQTTOverWebSocket != NoLogins
		addBlock("websocket", &w.Host, open.WebSocket != NoLogins && mqttHasLogin, "WEBSOCKET", "MQTT_WS")
	}
	if m := c.MQTT; m != nil {
		addBlock("mqtt", &m.Host, open.MQTT != NoLogins, "MQTT")
		if m.PlainPort != 0 {
			add(PlainMQTT, "mqtt.plain_listen", "put "+AllAddresses+" into `plain_listen`", &m.PlainHost, open.PlainMQTT != NoLogins, "MQTT")
		}
	}
	if l := &c.LeafNodes; l.Port != 0 {
		addBlock("leafnodes", &l.Host, c.leafNeedsLogin() || l.TLS != nil && l.TLS.Verify)
	}
	if c.HTTP.On() {
		add("http", "http", "put "+AllAddresses+" into `http`", &c.HTTP.Host, open.NATS != NoLogins || len(c.Staff()) > 0)
	}
	return ports
}

// SettleHosts gives a host to each port that has none: [AllAddresses] if it has a login, and otherwise
// [Loopback]. Monitoring first takes the host that is stated for NATS clients.
//
// For a reload, running is the configuration in force. Its sockets stay as they are, so a port that gains
// a login remains confined, and one that would lose it is an error.
func (c *Config) SettleHosts(open Openings, running *Config) error {
	if c.HTTP.On() {
		c.HTTP.Host = cmp.Or(c.HTTP.Host, c.Host)
	}
	var problems []*Problem
	for _, p := range c.hostedPorts(open) {
		if *p.host != "" {
			continue
		}
		bound := running.hostOf(p.Listener)
		wasConfined := running != nil && running.Confines(p.Listener)
		at := c.At(p.key)
		switch {
		case p.hasLogin && !wasConfined:
			*p.host = AllAddresses
			continue
		case p.hasLogin:
			at.What, at.Remedy = "has a login now, but listens on "+Loopback+" only", "restart the program to let in other machines"
			c.Warnings = append(c.Warnings, at)
		case bound != "" && !network.IsLoopback(bound):
			at.What, at.Remedy = "would be open on "+bound+" without a login", "restart the program, which moves it to "+Loopback+", or "+p.Remedy+"; nothing is reloaded"
			problems = append(problems, at)
		}
		*p.host = Loopback
		c.confined = append(c.confined, p.ConfinedPort)
	}
	if len(problems) > 0 {
		return &Error{Problems: problems}
	}
	return nil
}

// Confined lists the ports that [Config.SettleHosts] has kept from the network.
func (c *Config) Confined() []ConfinedPort { return c.confined }

// Confines reports whether a listener is among [Config.Confined].
func (c *Config) Confines(listener string) bool {
	return slices.ContainsFunc(c.confined, func(p ConfinedPort) bool { return p.Listener == listener })
}

// hostOf returns the host of a listener, or "" if there is none. c may be nil.
func (c *Config) hostOf(listener string) string {
	if c == nil {
		return ""
	}
	for _, p := range c.hostedPorts(Openings{}) {
		if p.Listener == listener {
			return *p.host
		}
	}
	return ""
}

// hostIn says how to give a host to the listener of a block, or of the top level if block is empty.
func (c *Config) hostIn(block, host string) string {
	key, place := "listen", ""
	if block != "" {
		key, place = block+".listen", " in `"+block+"`"
	}
	if _, ok := c.where[key]; ok {
		return "put " + host + " into `listen`" + place
	}
	if c.Path == "" && block == "" {
		return "add `-a " + host + "`"
	}
	return "add `host: " + host + "`" + place
}
