package config

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"petiole/internal/base/httpproxy"
)

const acceptsTCP = `a port or "host:port", a list of them, or false`

// transportKey returns the key of `link` that restricts the transport. It stores "auto" as "".
func transportKey(to *string) key {
	return key{names: []string{"carrier"}, accepts: "auto, quic or tcp", set: func(d *decoder, v value, accepts string) {
		enumKey(to, "auto", "quic", "tcp")(d, v, accepts)
		if *to == "auto" {
			*to = ""
		}
	}}
}

// proxyKey returns the key of `link` that names a proxy.
func proxyKey(to *string) key {
	return key{names: []string{"proxy"}, accepts: httpproxy.Form, hidden: true, set: func(d *decoder, v value, accepts string) {
		text, _ := v.raw.(string)
		if _, err := httpproxy.Parse(text); err != nil {
			d.fail(v, err.Error(), accepts, "")
			return
		}
		*to = text
	}}
}

// keepAliveKey returns the key of `link` that sets the time between pings. A hub ends a link that is
// silent for much longer.
func keepAliveKey(to *time.Duration) key {
	return key{names: []string{"keepalive"}, accepts: `a duration from "1s" to "55s"`, set: func(d *decoder, v value, accepts string) {
		ownDurationKey(to, time.Second)(d, v, accepts)
		if *to > 55*time.Second {
			d.wrong(v, accepts)
		}
	}}
}

// tcp decodes the key of `edges` that lists further TCP addresses.
func (e *Edges) tcp(d *decoder, v value, accepts string) {
	if on, ok := v.raw.(bool); ok {
		e.NoTCP = !on
		return
	}
	d.list(v, func(item value) {
		var a Address
		listenKey(&a.Host, &a.Port)(d, item, accepts)
		if a.Port != 0 && !slices.Contains(e.TCP, a) {
			e.TCP = append(e.TCP, a)
		}
	})
}

// Address is a further TCP address for edges.
type Address struct {
	Host string // empty: [Edges.Host]
	Port int    // -1 lets the system choose
}

// TCPAddrs returns the further TCP addresses as "host:port".
func (e *Edges) TCPAddrs() (addrs []string) {
	for _, a := range e.TCP {
		if a.Host == "" {
			a.Host = e.Host
		}
		addrs = append(addrs, net.JoinHostPort(a.Host, strconv.Itoa(max(a.Port, 0))))
	}
	return addrs
}

// OtherPorts returns the TCP ports of all listeners but those for edges.
func (c *Config) OtherPorts() []int {
	ports := []int{c.Port, c.HTTP.Port, c.HTTP.TLSPort, c.LeafNodes.Port}
	if c.WebSocket != nil {
		ports = append(ports, c.WebSocket.Port)
	}
	if c.MQTT != nil {
		ports = append(ports, c.MQTT.Port)
	}
	if c.Cluster != nil {
		ports = append(ports, c.Cluster.Port)
	}
	if c.Gateway != nil {
		ports = append(ports, c.Gateway.Port)
	}
	return slices.DeleteFunc(ports, func(p int) bool { return p <= 0 })
}

// checkTransports validates the keys about transports against the other settings.
func (d *decoder) checkTransports(c *Config, at func(string) value) {
	if c.Link.Transport == "quic" && c.Link.Proxy != "" {
		d.warn(at("link.proxy"), "has no effect, because `carrier` is quic, and a proxy carries only TCP", "remove one of them")
	}
	if c.Edges == nil {
		return
	}
	for _, a := range c.Edges.TCP {
		if a.Host == "" && slices.Contains(c.OtherPorts(), a.Port) {
			d.fail(at("edges.tcp"), fmt.Sprintf("another listener of this hub has port %d", a.Port), "", `choose another port, or give each listener its own "host:port"`)
		}
	}
}
