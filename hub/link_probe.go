package hub

import (
	"io"
	"net"
	"slices"
	"strings"

	"petiole/internal/config"
	"petiole/node"
)

// Probe is [node.Link.Probe]. It binds the addresses that next needs, and releases them.
func (e edgeServer) Probe(next *config.Config) error {
	if next.Edges == nil {
		return nil
	}
	want := linkConfig(next, e.node.Broker)
	if err := e.bind("udp", want.Listen, []string{e.Addr().String()}); err != nil {
		return node.ListenError(want.Listen, "edges { listen }", err)
	}
	for _, addr := range want.ListenTCP {
		if err := e.bind("tcp", addr, e.Status().TCP); err != nil {
			return node.ListenError(addr, "edges { tcp }", err)
		}
	}
	return nil
}

// bind binds addr. If one of the hub's own addresses has that port, it tests only the host.
func (e edgeServer) bind(network, addr string, own []string) (err error) {
	host, port, _ := net.SplitHostPort(addr) // the configuration has joined them
	if slices.ContainsFunc(own, func(a string) bool { return strings.HasSuffix(a, ":"+port) }) {
		addr = net.JoinHostPort(host, "0")
	}
	var l io.Closer
	if network == "udp" {
		l, err = e.node.Machine().Network.ListenPacket(network, addr)
	} else {
		l, err = e.node.Machine().Network.Listen(addr)
	}
	if err != nil {
		return err
	}
	return l.Close()
}
