package node

import (
	"cmp"
	"encoding/json"
	"net"
	"strings"

	"petiole/internal/nats/broker"
)

// listener is an open port.
type listener struct {
	name         string // its key in [admin.Status.Listen] and in the log
	url          string // where this machine reaches it
	addr         string // the address that it is bound to
	announcement string // nats-server's log line for it
}

// MarshalText gives a text log the URL with the bound address.
func (l listener) MarshalText() ([]byte, error) { return []byte(BoundURL(l.url, l.addr)), nil }

// MarshalJSON gives a JSON log the URL that programs can dial.
func (l listener) MarshalJSON() ([]byte, error) { return json.Marshal(l.url) }

// listeners returns the open ports for clients, leaf nodes and HTTP.
func (n *Node) listeners() (list []listener) {
	c := n.Config()
	if a := n.Broker.ListenAddr(broker.ConnStandard); a != nil {
		addr := BoundAddr(c.Host, a)
		list = append(list, listener{"clients", n.Broker.ClientURL(), addr, "Listening for client connections on " + addr})
	}
	if a := n.Broker.ListenAddr(broker.ConnWebSocket); a != nil && c.WebSocket != nil {
		url, addr := n.Broker.URL(broker.ConnWebSocket), BoundAddr(c.WebSocket.Host, a)
		list = append(list, listener{"websocket", url, addr, "Listening for websocket clients on " + BoundURL(url, addr)})
	}
	if a := n.Broker.ListenAddr(broker.ConnMQTT); a != nil && c.MQTT != nil {
		url, addr := n.Broker.URL(broker.ConnMQTT), BoundAddr(c.MQTT.Host, a)
		list = append(list, listener{"mqtt", url, addr, "Listening for MQTT clients on " + strings.Replace(BoundURL(url, addr), "mqtts:", "tls:", 1)})
	}
	if a := n.Broker.ListenAddr(broker.PortMQTTPlain); a != nil && c.MQTT != nil {
		url, addr := n.Broker.URL(broker.PortMQTTPlain), BoundAddr(c.MQTT.PlainHost, a)
		list = append(list, listener{"mqtt_plain", url, addr, "Listening for MQTT clients on " + BoundURL(url, addr)})
	}
	if a := n.leafAddr.Load(); a != nil {
		addr := BoundAddr(c.LeafNodes.Host, a)
		list = append(list, listener{"leafnodes", n.leafURL(), addr, "Listening for leafnode connections on " + addr})
	}
	if n.web != nil {
		url, addr := n.web.URL(), BoundAddr(c.HTTP.Host, n.web.Addr())
		scheme, _, _ := strings.Cut(url, ":")
		list = append(list, listener{"http", url, addr, "Starting " + scheme + " monitor on " + addr})
	}
	return list
}

// BoundAddr returns the address of a listener that was configured with host.
func BoundAddr(host string, a net.Addr) string {
	ip, port, err := net.SplitHostPort(a.String())
	if err != nil || !net.ParseIP(ip).IsUnspecified() {
		return a.String()
	}
	return net.JoinHostPort(cmp.Or(host, "0.0.0.0"), port) // Go shows both 0.0.0.0 and :: as "::"
}

// BoundURL returns url with addr in place of its host and port. An empty addr changes nothing.
func BoundURL(url, addr string) string {
	scheme, rest, ok := strings.Cut(url, "://")
	if !ok || addr == "" {
		return url
	}
	if i := strings.IndexByte(rest, '/'); i >= 0 {
		addr += rest[i:]
	}
	return scheme + "://" + addr
}
