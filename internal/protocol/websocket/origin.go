package websocket

import (
	"cmp"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// Origin is where a web page comes from: "scheme://host:port", in lower case and always with the port.
type Origin string

// ParseOrigin returns the origin of an absolute http or https URL.
func ParseOrigin(s string) (Origin, bool) {
	u, err := url.ParseRequestURI(s)
	if err != nil || u.Hostname() == "" {
		return "", false
	}
	port, ok := map[string]string{"http": "80", "https": "443"}[u.Scheme]
	return Origin(u.Scheme + "://" + net.JoinHostPort(strings.ToLower(u.Hostname()), cmp.Or(u.Port(), port))), ok
}

// checkOrigin returns why the page that sent req may not connect, or "". A request without an origin
// passes: browsers always send one, and other clients could send any.
func (o *Options) checkOrigin(req *http.Request, secure bool) string {
	said := cmp.Or(req.Header.Get("Origin"), req.Header.Get("Sec-Websocket-Origin"))
	if said == "" {
		return ""
	}
	scheme := "http://"
	if secure {
		scheme = "https://"
	}
	page, ok := ParseOrigin(said)
	own, _ := ParseOrigin(scheme + req.Host)
	switch {
	case o.SameOrigin && (!ok || page != own):
		return fmt.Sprintf("the origin %.100q is not that of the listener, which same_origin requires", said)
	case len(o.Origins) > 0 && (!ok || !slices.Contains(o.Origins, page)):
		return fmt.Sprintf("the origin %.100q is not one of allowed_origins", said)
	}
	return ""
}
