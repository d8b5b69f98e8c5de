package hub

import (
	"io"
	"net"
	"slices"
	"strings"

	"petiole/internal/config"
	"petiole/node"
)

// probe is [node.Link.Probe]. It binds the addresses that next needs, and releases them.
func (l *listener) probe(next *config.Config) error {
	if next.Edges == nil {
		return nil
	}
	want := linkConfig(next, l.hub.Broker)
	if err := l.bind("udp", want.Listen, []string{l.Addr().String()}); err != nil {
		return node.ListenError(want.Listen, "edges { listen }", err)
	}
	for _, addr := range want.ListenTCP {
		if err := l.bind("tcp", addr, l.Status().TCP); err != nil {
			return node.ListenError(addr, "edges { tcp }", err)
		}
	}
	return nil
}

// bind binds addr. If one of the hub's own addresses has that port, it tests only the host.
func (l *listener) bind(network, addr string, own []string) (err error) {
	host, port, _ := net.SplitHostPort(addr) // the configuration has joined them
	if slices.ContainsFunc(own, func(a string) bool { return strings.HasSuffix(a, ":"+port) }) {
		addr = net.JoinHostPort(host, "0")
	}
	var bound io.Closer
	if network == "udp" {
		bound, err = l.hub.Machine().Network.ListenPacket(network, addr)
	} else {
		bound, err = l.hub.Machine().Network.Listen(addr)
	}
	if err != nil {
		return err
	}
	return bound.Close()
}
