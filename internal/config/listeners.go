package config

import (
	"fmt"
	"net"
	"runtime"
	"strconv"
)

// warnAddressTwice warns if `listen` contradicts `host` or `port` in the block v. The parameter
// written maps the block's settings to their names in the file. Keys are decoded in the order of
// those names, so the later name counts.
func (d *decoder) warnAddressTwice(v value, written map[string]string) {
	block, _ := v.raw.(map[string]any)
	listen, ok := written["listen"]
	if !ok {
		return
	}
	address, _ := d.text(child(v, listen, block[listen]))
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		port = address
	}
	for setting, part := range map[string]string{"host": host, "port": port} {
		name, ok := written[setting]
		if !ok || part == "" {
			continue
		}
		if own, _ := d.text(child(v, name, block[name])); own != part {
			loser := min(name, listen)
			d.warn(child(v, loser, block[loser]), fmt.Sprintf("`%s` names another %s, and that one counts", max(name, listen), setting), "keep one of them")
		}
	}
}

// tcpListener is an address without which the program does not start.
type tcpListener struct {
	key  string
	host string
	port int
}

// tcpListeners omits the port for edges and that of http_default, which give way to the others.
func (c *Config) tcpListeners() []tcpListener {
	list := []tcpListener{{"listen", c.Host, c.Port}, {"leafnodes", c.LeafNodes.Host, c.LeafNodes.Port}}
	if h := &c.HTTP; !h.Optional {
		list = append(list, tcpListener{"http", h.Host, h.Port}, tcpListener{"https", h.Host, h.TLSPort})
	}
	for _, p := range c.clientPorts() {
		list = append(list, tcpListener{p.block, p.Host, p.Port})
	}
	if m := c.MQTT; m != nil {
		list = append(list, tcpListener{"mqtt.plain_listen", m.PlainHost, m.PlainPort})
	}
	if l := c.Cluster; l != nil {
		list = append(list, tcpListener{"cluster", l.Host, l.Port})
	}
	if l := c.Gateway; l != nil {
		list = append(list, tcpListener{"gateway", l.Host, l.Port})
	}
	return list
}

// collides reports whether the system will certainly refuse to bind both addresses. Unlike Linux,
// other systems let one address share its port with a listener on all addresses.
func (l tcpListener) collides(o tcpListener) bool {
	covers := func(all, one string) bool {
		return runtime.GOOS == "linux" && all == AllAddresses && (one == "localhost" || net.ParseIP(one).To4() != nil)
	}
	return l.port > 0 && l.port == o.port && (l.host == o.host || covers(l.host, o.host) || covers(o.host, l.host))
}

// CheckListeners returns an error for addresses that a start would fail to bind on any machine.
func (c *Config) CheckListeners() error {
	var problems []*Problem
	fail := func(l tcpListener, what, remedy string) {
		p := c.At(l.key)
		p.What, p.Remedy = what, remedy
		problems = append(problems, p)
	}
	list := c.tcpListeners()
	for i, l := range list {
		if _, _, err := HostPort(l.host); err == nil && l.port != 0 {
			fail(l, "the host "+strconv.Quote(l.host)+" includes a port", "give host and port together with `listen`")
		}
		for _, earlier := range list[:i] {
			if l.collides(earlier) {
				fail(l, fmt.Sprintf("`%s` has port %d too", earlier.key, l.port), "choose another port")
				break
			}
		}
	}
	if len(problems) > 0 {
		return &Error{Problems: problems}
	}
	return nil
}
