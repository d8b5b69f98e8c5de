package websocket

import (
	"cmp"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"petiole/internal/base/network"
)

// Origin is where a web page comes from: "scheme://host:port", in lower case. The port is empty only
// if the scheme has no usual one, as for an app.
type Origin string

// ParseOrigin returns the origin of an absolute URL.
func ParseOrigin(s string) (Origin, bool) {
	u, err := url.ParseRequestURI(s)
	if err != nil || u.Hostname() == "" {
		return "", false
	}
	port := map[string]string{"http": "80", "https": "443"}[u.Scheme]
	return Origin(u.Scheme + "://" + net.JoinHostPort(strings.ToLower(u.Hostname()), cmp.Or(u.Port(), port))), true
}

// Page describes the web page that has opened a connection.
type Page struct {
	origin   string // as the client has sent it; may be empty
	listener string // the URL under which it has reached the server
	proxied  bool   // the request says so in a header that no page can give a WebSocket
}

func pageOf(req *http.Request, secure bool) Page {
	scheme := "http://"
	if secure {
		scheme = "https://"
	}
	return Page{cmp.Or(req.Header.Get("Origin"), req.Header.Get("Sec-Websocket-Origin")), scheme + req.Host, forwardedFor(req) != ""}
}

// CheckOrigin returns why a page may not connect, or "". A client without an origin passes: browsers
// always send one, and other clients could send any.
func (o *Options) CheckOrigin(p Page) string {
	if p.origin == "" {
		return ""
	}
	page, ok := ParseOrigin(p.origin)
	own, _ := ParseOrigin(p.listener)
	switch {
	case o.SameOrigin && (!ok || page != own):
		return fmt.Sprintf("the origin %.100q is not that of the listener, which same_origin requires", p.origin)
	case len(o.Origins) > 0 && (!ok || !slices.Contains(o.Origins, page)):
		return fmt.Sprintf("the origin %.100q is not one of allowed_origins", p.origin)
	case len(o.Origins) == 0 && o.OwnHost && !o.ofOwnHost(p):
		return fmt.Sprintf("a page from the origin %.100q may connect only if allowed_origins names it", p.origin)
	}
	return ""
}

// ofOwnHost compares only the hosts' names, because Paho sends an origin with https also without TLS.
func (o *Options) ofOwnHost(p Page) bool {
	page, own := hostOf(p.origin), hostOf(p.listener)
	if network.IsLoopback(own) || o.Local && !p.proxied {
		return network.IsLoopback(page)
	}
	return page != "" && page == own
}

// hostOf returns the host's name in a URL, or "".
func hostOf(s string) string {
	u, err := url.Parse(s)
	if err != nil {
		return ""
	}
	return strings.ToLower(u.Hostname())
}

// checkPlain is [Options.CheckOrigin] for a plain request. A browser adds its saved login to that, so a page
// from another origin must be named.
func (o *Options) checkPlain(p Page) *RefusedError {
	if reason := o.CheckOrigin(p); reason != "" {
		return &RefusedError{http.StatusForbidden, reason}
	}
	page, ok := ParseOrigin(p.origin)
	own, _ := ParseOrigin(p.listener)
	trusted := ok && (page == own || slices.Contains(o.Origins, page))
	if p.origin != "" && !trusted {
		return &RefusedError{http.StatusForbidden, fmt.Sprintf("a page from the origin %.100q may use HTTP only if allowed_origins names it", p.origin)}
	}
	return nil
}
