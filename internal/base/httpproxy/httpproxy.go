// Package httpproxy opens tunnels through an HTTP or SOCKS5 proxy, and decides which hosts need one.
package httpproxy

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"

	"petiole/internal/base/network"
)

// Form describes the URL of a proxy.
const Form = `"http://HOST:PORT" or "http://USER:PASSWORD@HOST:PORT", also with https or socks5`

// defaultPorts lists the schemes of proxies. Both kinds of SOCKS let the proxy resolve names.
var defaultPorts = map[string]string{"http": "80", "https": "443", "socks5": "1080", "socks5h": "1080"}

// Proxy is an HTTP or SOCKS5 proxy.
type Proxy struct {
	Addr  string         // "host:port"
	Roots *x509.CertPool // for https; nil: the system's

	scheme  string
	tickets tls.ClientSessionCache // for https
	login   *url.Userinfo
	except  string // the value of NO_PROXY
	ambient bool   // the proxy comes from the environment
	remote  bool   // the proxy leads to a nats-server, not to a hub
}

// ForRemote returns the proxy at u, which must have a port, for connections to a nats-server.
func ForRemote(u *url.URL) *Proxy {
	return &Proxy{Addr: u.Host, scheme: u.Scheme, login: u.User, remote: true}
}

// Parse reads the URL of a proxy. Its errors do not quote the URL, which may contain a password.
func Parse(text string) (*Proxy, error) {
	if !strings.Contains(text, "://") {
		text = "http://" + text
	}
	u, err := url.Parse(text)
	switch {
	case err != nil, u.Hostname() == "", strings.Trim(u.Path, "/") != "", u.RawQuery != "", u.Fragment != "":
		return nil, errors.New("is not the URL of a proxy; write special characters of a password in percent form, such as %23 for #")
	case defaultPorts[u.Scheme] == "":
		return nil, errors.New("is not an HTTP or SOCKS5 proxy; name one that begins with http://, https:// or socks5://")
	}
	port := cmp.Or(u.Port(), defaultPorts[u.Scheme])
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return nil, errors.New("has no valid port; use 1 to 65535")
	}
	return &Proxy{Addr: net.JoinHostPort(u.Hostname(), port), scheme: u.Scheme, login: u.User, tickets: tls.NewLRUClientSessionCache(1)}, nil
}

// Choose returns the configured proxy, or else that of HTTPS_PROXY, or nil. The value "none" turns
// the variable off.
func Choose(configured string) (*Proxy, error) {
	env := func(name string) string { return cmp.Or(os.Getenv(name), os.Getenv(strings.ToLower(name))) }
	text := cmp.Or(configured, env("HTTPS_PROXY"))
	if text == "" && env("ALL_PROXY") != "" {
		return nil, errors.New("ALL_PROXY does not apply to the link; set HTTPS_PROXY, or `proxy` in `link`")
	}
	if text == "" || strings.EqualFold(configured, "none") {
		return nil, nil
	}
	p, err := Parse(text)
	if err != nil && configured == "" {
		return nil, fmt.Errorf("HTTPS_PROXY %w", err)
	} else if err != nil {
		return nil, fmt.Errorf("proxy %w", err)
	}
	p.except, p.ambient = env("NO_PROXY"), configured == ""
	return p, nil
}

// Secure reports whether each request to the proxy takes a TLS handshake.
func (p *Proxy) Secure() bool { return p.scheme == "https" }

// HasLogin reports whether requests to the proxy carry a login.
func (p *Proxy) HasLogin() bool { return p.login != nil }

// Serves reports whether connections to host go through p, which may be nil. They do not if host is
// loopback or NO_PROXY names it. A proxy from the environment also serves no address of this machine.
func (p *Proxy) Serves(host, port string) bool {
	host = strings.TrimSuffix(strings.ToLower(host), ".")
	ip, _ := netip.ParseAddr(host) // the zero value for a name
	ip = ip.Unmap().WithZone("")
	if p == nil || network.IsLoopback(host) || ip.IsUnspecified() {
		return false
	}
	if name, _ := os.Hostname(); p.ambient && (strings.EqualFold(host, name) || Local(ip)) {
		return false
	}
	entries := strings.FieldsFunc(strings.ToLower(p.except), func(r rune) bool { return r == ',' || r == ' ' })
	return !slices.ContainsFunc(entries, func(entry string) bool {
		if network, err := netip.ParsePrefix(entry); err == nil {
			return network.Contains(ip)
		}
		if h, only, err := net.SplitHostPort(entry); err == nil && only == port {
			entry = h
		}
		domain := strings.TrimLeft(entry, "*.")
		return entry == "*" || host == domain || !ip.IsValid() && strings.HasSuffix(host, "."+domain)
	})
}

// Local reports whether ip is an address of this machine.
func Local(ip netip.Addr) bool {
	ip = ip.Unmap().WithZone("")
	if ip.IsLoopback() || ip.IsUnspecified() {
		return true
	}
	own, _ := net.InterfaceAddrs() // ignore the error: without the list only loopback counts
	return slices.ContainsFunc(own, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && network.IP.Equal(ip.AsSlice())
	})
}
