package config

import (
	"strings"
	"time"
	"unicode"

	"petiole/internal/base/lazyregexp"
	"petiole/internal/nats/websocket"
)

// WebSocket configures the port for clients that connect over WebSocket.
type WebSocket struct {
	ClientPort
	NoTLS     bool   // no_tls: the port may lack TLS
	Advertise string // "host" or "host:port" that a cluster offers to WebSocket clients

	HTTP bool // http: plain requests may publish, and read buckets

	SameOrigin  bool
	AnyOrigin   bool               // `same_origin: false` is written out
	Origins     []websocket.Origin // allowed_origins
	Compression bool
	Headers     map[string]string // added to the handshake's response

	HandshakeTimeout time.Duration // 0: the default
	PingInterval     time.Duration // 0: the top-level ping_interval

	// The names of the cookies that supply credentials.
	JWTCookie, UserCookie, PasswordCookie, TokenCookie string
}

// webSocket decodes the websocket block.
func (c *Config) webSocket(d *decoder, v value, _ string) {
	w := &WebSocket{}
	const cookie = "the name of a cookie"
	if w.decode(d, v, DefaultTLSTimeout, []key{
		{names: []string{"no_tls"}, accepts: "true or false", set: boolKey(&w.NoTLS)},
		{names: []string{"advertise"}, accepts: advertiseAccepted, set: nonEmpty(&w.Advertise)},
		{names: []string{"http"}, accepts: "true or false", mayBeVariable: true, set: boolKey(&w.HTTP)},
		{names: []string{"same_origin"}, accepts: "true or false", set: func(d *decoder, v value, accepts string) {
			boolKey(&w.SameOrigin)(d, v, accepts)
			w.AnyOrigin = !w.SameOrigin
		}},
		{
			names:   []string{"allowed_origins", "allowed_origin", "allow_origins", "allow_origin", "origins", "origin"},
			accepts: `a URL such as "https://app.example.com", or a list of them`, set: w.origins,
		},
		{names: []string{"compression", "compress"}, accepts: "true or false", set: boolKey(&w.Compression)},
		{names: []string{"headers"}, accepts: `a block { NAME: "value", ... }`, set: w.headers},
		{names: []string{"handshake_timeout"}, accepts: `a duration such as "10s", or seconds`, set: durationKey(&w.HandshakeTimeout, 0)},
		{names: []string{"ping_interval"}, accepts: `a duration such as "30s", or seconds`, set: durationKey(&w.PingInterval, time.Millisecond)},
		{names: []string{"jwt_cookie"}, accepts: cookie, set: stringKey(&w.JWTCookie)},
		{names: []string{"user_cookie"}, accepts: cookie, set: stringKey(&w.UserCookie)},
		{names: []string{"pass_cookie"}, accepts: cookie, set: stringKey(&w.PasswordCookie)},
		{names: []string{"token_cookie"}, accepts: cookie, set: stringKey(&w.TokenCookie)},
	}) {
		c.WebSocket = w
	}
}

func (w *WebSocket) origins(d *decoder, v value, accepts string) {
	d.list(v, func(item value) {
		text, _ := item.raw.(string)
		origin, ok := websocket.ParseOrigin(text)
		if !ok {
			d.wrong(item, accepts)
			return
		}
		if strings.ContainsAny(text, "*,") {
			d.warn(item, "matches no page, because it must be one exact origin", "list each origin by itself")
		}
		w.Origins = append(w.Origins, origin)
	})
	if list, ok := v.raw.([]any); ok && len(list) == 0 {
		d.warn(v, "is empty, and has no effect", "fill it in, or remove it")
	}
}

var headerName = lazyregexp.New(`^[\w!#$%&'*+.^|~-]+$`)

func (w *WebSocket) headers(d *decoder, v value, accepts string) {
	block, ok := v.raw.(map[string]any)
	if !ok {
		d.wrong(v, accepts)
		return
	}
	w.Headers = map[string]string{}
	for name, raw := range block {
		item := child(v, name, raw)
		switch text, ok := d.text(item); {
		case websocket.ReservedHeader(name):
			d.fail(item, "the handshake needs this header itself", "", "remove it")
		case !headerName().MatchString(name):
			d.fail(item, "is not the name of an HTTP header", "", "remove it")
		case !ok || strings.ContainsFunc(text, unicode.IsControl):
			d.wrong(item, "one line of text")
		default:
			w.Headers[name] = text
		}
	}
}

// checkWebSocket validates the combinations of the websocket block's keys.
func (d *decoder) checkWebSocket(c *Config, at func(string) value) {
	w := c.WebSocket
	if w == nil {
		return
	}
	advertised := Listener{Port: w.Port, Advertise: w.Advertise}
	advertised.completeAdvertise(d, at("websocket.advertise"))
	w.Advertise = advertised.Advertise
	if w.TLS == nil && !w.NoTLS {
		d.fail(at("websocket"), "websocket requires TLS configuration", "", "add a `tls` block here, or `no_tls: true` on a trusted network or behind a proxy")
	}
	if w.JWTCookie != "" && c.Operator == nil {
		d.fail(at("websocket.jwt_cookie"), "needs an operator, and none is configured", "", "add `operator: FILE`, or remove it")
	}
	if _, set := d.where["websocket.tls.timeout"]; set {
		d.warn(at("websocket.tls.timeout"), "has no effect", "`handshake_timeout` includes TLS")
	}
}
