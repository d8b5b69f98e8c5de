package config

import (
	"path"
	"slices"
	"strings"
)

const (
	httpAccepted     = `"host:port" or a port, 1 to 65535, or -1 for one the system chooses; 0 for none`
	httpPortAccepted = "1 to 65535, or -1 for one the system chooses; 0 for none"
)

// HTTPLogin says when a login is needed for the web page and for the data about the fleet of edges.
type HTTPLogin int

// Values of http_login.
const (
	LoginAuto HTTPLogin = iota // a login is needed unless the listener is on loopback and the request shows no sign of a proxy
	LoginAlways
	LoginNever
)

func (l *HTTPLogin) set(d *decoder, v value, accepts string) {
	switch s, _ := v.raw.(string); strings.ToLower(s) {
	case "auto":
		*l = LoginAuto
	case "always":
		*l = LoginAlways
	case "never":
		*l = LoginNever
	default:
		d.wrong(v, accepts)
	}
}

// listen returns a function that decodes and stores host and port of the HTTP listener.
func (h *HTTP) listen(port *int) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		if v.raw == int64(0) {
			*port = 0
			return
		}
		listenKey(&h.Host, port)(d, v, accepts)
	}
}

// httpPortKey returns a function that decodes and stores a port. That function reports a conflict
// if `http` or `https` has already set another port.
func httpPortKey(to *int) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		before := *to
		if v.raw == int64(0) {
			*to = 0
		} else {
			portKey(to)(d, v, accepts)
		}
		if before != 0 && *to != before {
			scheme, _, _ := strings.Cut(strings.Replace(v.path, "monitor", "http", 1), "_")
			d.fail(v, "`"+scheme+"` names another port", "", "keep one of them")
		}
	}
}

// basePathKey returns a function that stores the URL prefix, with a leading slash and no trailing
// one.
func basePathKey(to *string) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		s, ok := v.raw.(string)
		if !ok || strings.ContainsAny(s, " \t\r\n?#%\\") {
			d.wrong(v, accepts)
			return
		}
		*to = path.Clean("/" + s)
		if *to == "/" {
			*to = ""
		}
	}
}

// checkHTTP checks the combination of the HTTP and HTTPS ports.
func (d *decoder) checkHTTP(c *Config, at func(string) value) {
	place := func(keys ...string) value {
		for _, key := range keys {
			if _, ok := d.where[key]; ok {
				return at(key)
			}
		}
		return at(keys[0])
	}
	switch {
	case c.HTTP.Port != 0 && c.HTTP.TLSPort != 0:
		d.fail(place("https", "https_port"), "excludes an HTTP port without TLS", "", "keep one of them")
	case c.HTTP.TLSPort != 0 && c.TLS == nil:
		d.fail(place("https", "https_port"), "there is no certificate", "", "add a `tls` block with one, or use `http`")
	}
}

// applyHTTPDefault turns the listener of http_default on, unless a key or a flag has chosen another, or none.
func (d *decoder) applyHTTPDefault(c *Config, at func(string) value) {
	given := func(key string) bool {
		_, ok := d.where[key]
		return ok
	}
	switch h := &c.HTTP; {
	case h.DefaultPort == 0, h.On(), slices.ContainsFunc([]string{"http", "http_port", "https", "https_port"}, given):
	case slices.Contains(c.OtherPorts(), h.DefaultPort):
		d.warn(at("http_default"), "has no effect, because another listener has its port", "choose another port")
	default:
		h.Host, h.Port, h.Optional = h.DefaultHost, h.DefaultPort, true
	}
}
