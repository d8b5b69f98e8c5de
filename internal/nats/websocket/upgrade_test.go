package websocket

import (
	"io"
	"strings"
	"testing"
)

// request has the key of the example in RFC 6455, section 1.3.
const request = "GET /any HTTP/1.1\r\nHost: Plant.example\r\nUpgrade: WebSocket\r\nConnection: keep-alive, Upgrade\r\n" +
	"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n"

func with(headers ...string) string {
	return strings.TrimSuffix(request, "\r\n") + strings.Join(headers, "\r\n") + "\r\n\r\n"
}

func changed(old, now string) string { return strings.Replace(request, old, now, 1) }

func upgrade(text string, secure bool, o Options) (*Handshake, string, error) {
	var out strings.Builder
	h, err := Upgrade(struct {
		io.Reader
		io.Writer
	}{strings.NewReader(text), &out}, secure, &o)
	return h, out.String(), err
}

func TestStatusCodes(t *testing.T) {
	same, listed := Options{SameOrigin: true}, Options{Origins: []Origin{"https://app.example:443"}}
	for _, c := range []struct {
		request string
		secure  bool
		o       Options
		want    string
	}{
		{request: request, want: "101"},
		{request: changed("GET", "POST"), want: "405"},
		{request: changed("Host", "Guest"), want: "400"},
		{request: changed("Upgrade: WebSocket", "Upgrade: h2c"), want: "400"},
		{request: changed(", Upgrade", ""), want: "400"},
		{request: changed("dGhl", ""), want: "400"},
		{request: changed("13", "8"), want: "400"},
		{request: request + "PING\r\n", want: "400"},
		{request: `CONNECT {"pass":"hunter2"}` + "\r\n", want: "400"},
		{request: with("Cookie: " + strings.Repeat("a", 2*maxRequest)), want: "431"},
		{request: changed("/any", "/a/leafnode"), want: "404"},
		{request: changed("/any", "/a/mqtt"), want: "404"},
		{request: changed("/any", "/a/mqtt?x"), o: Options{MQTT: true}, want: "101"},

		{request: with("Origin: null"), want: "101"},
		{request: request, o: same, want: "101"},
		{request: with("Origin: http://plant.example:80"), o: same, want: "101"},
		{request: with("Origin: https://plant.example"), o: same, want: "403"},
		{request: with("Origin: https://plant.example"), secure: true, o: same, want: "101"},
		{request: with("Origin: http://plant.example:81"), o: same, want: "403"},
		{request: with("Origin: null"), o: same, want: "403"},
		{request: with("Origin: https://APP.example"), o: listed, want: "101"},
		{request: with("Origin: http://app.example:443"), o: listed, want: "403"},
		{request: with("Sec-WebSocket-Origin: https://app.example.org"), o: listed, want: "403"},
	} {
		_, response, err := upgrade(c.request, c.secure, c.o)
		if !strings.HasPrefix(response, "HTTP/1.1 "+c.want) || (err == nil) != (c.want == "101") || err != nil && strings.Contains(err.Error(), "hunter") {
			t.Errorf("%.300q: %q, %v; want %s", c.request, response, err, c.want)
		}
	}
	if _, response, err := upgrade(request[:strings.Index(request, "Upgrade")], false, Options{}); err == nil || response != "" {
		t.Errorf("half a request: %q, %v", response, err)
	}
}

func TestNegotiation(t *testing.T) {
	o := Options{Compression: true, MQTT: true, Headers: map[string]string{"X-Plant": "7"}}
	h, response, err := upgrade(with("Sec-WebSocket-Extensions: x, permessage-deflate; client_max_window_bits", "Sec-WebSocket-Protocol: chat, mqttv3.1",
		"Nats-No-Masking: true", "X-Forwarded-For: 192.0.2.7, 10.0.0.1", "Cookie: a=1; b=2"), false, o)
	const want = "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n" +
		"Sec-WebSocket-Extensions: permessage-deflate; server_no_context_takeover; client_no_context_takeover\r\n" +
		"Nats-No-Masking: true\r\nSec-Websocket-Protocol: mqttv3.1\r\nX-Plant: 7\r\n\r\n"
	if err != nil || response != want || !h.MQTT || !h.Compression || !h.Unmasked || h.ForwardedFor != "192.0.2.7" || len(h.Cookies) != 2 {
		t.Errorf("%+v, %q, %v", h, response, err)
	}
	h, _, err = upgrade(with("Sec-WebSocket-Extensions: permessage-deflate; server_max_window_bits=9", "X-Forwarded-For: <script>"), false, o)
	if err != nil || h.MQTT || h.Compression || h.Unmasked || h.ForwardedFor != "" {
		t.Errorf("%+v, %v", h, err)
	}
}

func TestOwnHost(t *testing.T) {
	own, local := Options{OwnHost: true}, Options{OwnHost: true, Local: true}
	listed := Options{OwnHost: true, Local: true, Origins: []Origin{"https://app.example:443"}}
	for _, c := range []struct {
		o        Options
		page     Page
		admitted bool
	}{
		{own, Page{listener: "http://till:8080"}, true}, // no browser
		{own, Page{origin: "http://TILL:3000", listener: "http://till:8080"}, true},
		{own, Page{origin: "https://192.0.2.1:8080", listener: "http://192.0.2.1:8080"}, true}, // Paho
		{own, Page{origin: "https://news.example", listener: "http://till:8080"}, false},
		{own, Page{origin: "http://till.news.example", listener: "http://till:8080"}, false},
		{own, Page{origin: "http://localhost", listener: "http://till:8080"}, false},
		{own, Page{origin: "null", listener: "http://till:8080"}, false},
		{local, Page{origin: "http://localhost:3000", listener: "http://127.0.0.1:8080"}, true},
		{local, Page{origin: "http://[::1]", listener: "http://localhost:8080"}, true},
		{local, Page{origin: "https://news.example", listener: "http://127.0.0.1:8080"}, false},
		{local, Page{origin: "http://news.example:8080", listener: "http://news.example:8080"}, false}, // its name resolves to loopback
		{local, Page{origin: "https://hmi.example", listener: "http://hmi.example", proxied: true}, true},
		{local, Page{origin: "https://news.example", listener: "http://hmi.example", proxied: true}, false},
		{listed, Page{origin: "https://app.example", listener: "http://127.0.0.1:8080"}, true},
		{listed, Page{origin: "https://news.example", listener: "http://127.0.0.1:8080"}, false},
		{Options{}, Page{origin: "https://news.example", listener: "http://till:8080"}, true},
	} {
		if reason := c.o.CheckOrigin(c.page); (reason == "") != c.admitted {
			t.Errorf("%+v with %+v: %q", c.page, c.o, reason)
		}
	}
}
