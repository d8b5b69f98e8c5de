package hub

import (
	"cmp"
	"net"
	"net/url"
	"strconv"
	"strings"

	"petiole/hub/fleet/commands"
	"petiole/internal/config"
)

// urls returns the URLs at which edges reach this node: the given ones, else the advertised ones,
// else the listener's. guess is true if they come from the machine's network interfaces.
func (l *listener) urls(given []string) (urls []string, guess bool, err error) {
	_, port, err := net.SplitHostPort(l.Addr().String())
	if err != nil {
		return nil, false, err
	}
	if len(given) == 0 {
		given = l.hub.Config().Edges.Advertise
	}
	for _, u := range given {
		if !strings.Contains(u, "://") {
			u = "quic://" + u
		}
		p, err := url.Parse(u)
		if err != nil || p.Scheme != "quic" || p.Hostname() == "" || p.User != nil || strings.Trim(p.Path, "/") != "" || p.RawQuery != "" {
			return nil, false, commands.Usage("--url %q: accepted: HOST, HOST:PORT or quic://HOST:PORT", u)
		}
		if n, err := strconv.Atoi(cmp.Or(p.Port(), port)); err != nil || n < 1 || n > 65535 {
			return nil, false, commands.Usage("--url %q: the port must be 1 to 65535", u)
		}
		urls = append(urls, "quic://"+net.JoinHostPort(p.Hostname(), cmp.Or(p.Port(), port)))
	}
	if len(urls) > 0 {
		return urls, false, nil
	}
	host := l.hub.Config().Edges.Host
	if ip := net.ParseIP(host); host != "" && (ip == nil || !ip.IsUnspecified()) {
		return []string{"quic://" + net.JoinHostPort(host, port)}, false, nil
	}
	for _, ip := range ownAddresses() {
		urls = append(urls, "quic://"+net.JoinHostPort(ip, port))
	}
	return urls, true, nil
}

// advertises reports whether a single hub tells its edges where to find it.
func advertises(c *config.Edges) bool { return len(c.Advertise) > 0 && !c.NoAdvertise }

// advertise sends the addresses of a single hub to its edges. In a cluster it returns those that the node shares.
func (l *listener) advertise() ([]string, error) {
	c := l.hub.Config().Edges
	if !l.hub.Clustered() && !advertises(c) {
		return nil, nil
	}
	urls, _, err := l.urls(nil)
	switch {
	case l.hub.Clustered() && c.NoAdvertise:
		return nil, err
	case l.hub.Clustered():
		return urls, err
	case err != nil: // hubs before 0.5 start with such a file
		l.hub.Log.Warn("edges do not learn this hub's addresses; correct `advertise` in `edges`, and reload", "error", err)
	default:
		l.SetNodes(urls)
	}
	return nil, nil
}

// maxAddresses is the maximum number of interface addresses that a hub puts into a token.
const maxAddresses = 3

// ownAddresses returns addresses at which others may reach this machine, IPv4 first.
func ownAddresses() []string {
	all, _ := net.InterfaceAddrs() // ignore the error: without any address, the loopback address is used
	var four, six []string
	for _, a := range all {
		n, ok := a.(*net.IPNet)
		switch {
		case !ok || !n.IP.IsGlobalUnicast():
		case n.IP.To4() != nil:
			four = append(four, n.IP.String())
		default:
			six = append(six, n.IP.String())
		}
	}
	list := append(four, six...)
	if len(list) == 0 {
		return []string{"127.0.0.1"}
	}
	return list[:min(len(list), maxAddresses)]
}
