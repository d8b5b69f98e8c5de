package hub

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"petiole/hub/host"
	"petiole/internal/config"
	"petiole/node"
)

// A reload that is refused for a taken port leaves the link, and so the edges, alone.
func TestReloadToATakenPort(t *testing.T) {
	udp, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer tcp.Close()
	var links []*host.Listener
	p := Program()
	p.Hooks = func(n *node.Node) node.Hooks {
		a := assemble(n)
		return node.Hooks{StartListener: func() (*node.Link, error) {
			l, err := a.startListener()
			if l != nil {
				links = append(links, l.Edges.(*host.Listener))
			}
			return l, err
		}}
	}
	hub := startProgram(t, p, `edges { listen: "127.0.0.1:-1" }`)
	for key, change := range map[string]func(*config.Config){
		"edges { listen }": func(c *config.Config) { c.Edges.Port = udp.LocalAddr().(*net.UDPAddr).Port },
		"edges { tcp }":    func(c *config.Config) { c.Edges.TCP = []config.Address{{Port: tcp.Addr().(*net.TCPAddr).Port}} },
	} {
		next := load(t, hub.Config().Path)
		change(next)
		if _, err := hub.Reload(next); err == nil || !strings.Contains(err.Error(), key) || len(links) != 1 {
			t.Fatalf("%s: error %v, after %d starts of the link", key, err, len(links))
		}
	}
	// The hub's own ports are not taken.
	reloadWith(t, hub, config.Hub, `edges { listen: "127.0.0.1:-1"`, fmt.Sprintf("edges { listen: %q, tcp: %[1]q", links[0].Addr()))
}
