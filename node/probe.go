package node

import (
	"cmp"
	"io/fs"
	"net"
	"os"
	"slices"
	"strconv"

	"petiole/internal/config"
)

// ProbeStart returns the error with which a start would fail now, although next is valid. It tries the
// files and addresses, because a running node does not notice when it loses them.
func (n *Node) ProbeStart(next *config.Config) error {
	if path := next.Log.File; path != "" {
		if err := probeFile(path); err != nil {
			return fileError("-l", "log_file", path, err)
		}
	}
	if next.PortsDir != "" {
		draft := portsFile(next.PortsDir) + ".new"
		if err := probeFile(draft); err != nil {
			return fileError("--ports_file_dir", "ports_file_dir", portsFile(next.PortsDir), err)
		}
		_ = os.Remove(draft) // the next start would replace it
	}
	own := addressesOf(n.Config())
	for _, a := range addressesOf(next) {
		port := a.port
		if port < 0 || slices.ContainsFunc(own, func(o address) bool { return o.port == port }) {
			port = 0 // this node has the port, so try only the host
		}
		if port == 0 && (a.host == "" || net.ParseIP(a.host).IsUnspecified()) {
			continue
		}
		ln, err := n.Machine().Network.Listen(net.JoinHostPort(a.host, strconv.Itoa(port)))
		if err != nil {
			return listenError(net.JoinHostPort(a.host, strconv.Itoa(max(a.port, 0))), a.setting, err)
		}
		_ = ln.Close()
	}
	return nil
}

// probeFile opens a file as the log does. It skips a pipe, which would block.
func probeFile(path string) error {
	if info, err := os.Stat(path); err == nil && info.Mode()&fs.ModeNamedPipe != 0 {
		return nil
	}
	l, err := openLog(config.Logging{File: path})
	if err != nil {
		return err
	}
	return l.f.Close()
}

type address struct {
	host    string
	port    int
	setting string
}

// addressesOf returns the addresses without which an edge does not start.
func addressesOf(c *config.Config) []address {
	list := []address{{c.LeafNodes.Host, c.LeafNodes.Port, "leafnodes { listen }"}}
	if !c.NoListen {
		list = append(list, address{c.Host, c.Port, "-p"})
	}
	if !c.HTTP.Optional {
		list = append(list, address{c.HTTP.Host, cmp.Or(c.HTTP.TLSPort, c.HTTP.Port), "-m"})
	}
	if ws := c.WebSocket; ws != nil {
		list = append(list, address{ws.Host, ws.Port, "websocket { listen }"})
	}
	if m := c.MQTT; m != nil {
		list = append(list, address{m.Host, m.Port, "mqtt { listen }"}, address{m.PlainHost, m.PlainPort, "mqtt { plain_listen }"})
	}
	return slices.DeleteFunc(list, func(a address) bool { return a.port == 0 })
}
