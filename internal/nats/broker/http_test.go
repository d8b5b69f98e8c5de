package broker

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net/http"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/internal/nats/websocket"
)

// test/scenario/logins runs HTTP against real streams.

// acknowledging answers each message on pos.sale as a stream does.
func acknowledging(t *testing.T, s *Server, login ...nats.Option) {
	nc := dial(t, s, login...)
	_, err := nc.Subscribe("pos.sale", func(m *nats.Msg) { _ = m.Respond([]byte(`{"stream":"SALES","seq":1}`)) })
	check(t, err)
	check(t, nc.Flush())
}

// post sends a sale with further headers. config may be nil.
func post(t *testing.T, s *Server, method string, config *tls.Config, headers ...string) (status int, _ http.Header) {
	t.Helper()
	url := strings.Replace(s.URL(ConnWebSocket), "ws", "http", 1) + "/pub/pos.sale"
	req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader("{}"))
	check(t, err)
	req.Header.Set("Nats-Msg-Id", "1")
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	response, err := (&http.Transport{TLSClientConfig: config}).RoundTrip(req)
	check(t, err)
	check(t, response.Body.Close())
	return response.StatusCode, response.Header
}

func TestHTTPHasTheLoginsOfItsPort(t *testing.T) {
	users := []User{{Name: "tcp", Password: "a", ConnTypes: []string{ConnStandard}}, {Name: "web", Password: "b", ConnTypes: []string{ConnWebSocket}}}
	const web, tcp = "Basic d2ViOmI=", "Basic dGNwOmE="
	for _, c := range []struct {
		name            string
		port            WebSocketOptions
		header          string
		admits, refuses string
	}{
		{"connection types", WebSocketOptions{}, "Authorization", web, tcp},
		{"no login", WebSocketOptions{}, "Authorization", web, ""},
		{"no_auth_user", WebSocketOptions{NoAuthUser: "web"}, "Authorization", "", tcp},
		{"cookies", WebSocketOptions{UserCookie: "u", PasswordCookie: "p"}, "Cookie", "u=web; p=b", "u=web; q=b"},
	} {
		c.port.Upgrade.Plain = true
		s := run(t, Options{Users: users, WebSocket: webSocketPort(c.port)})
		acknowledging(t, s, nats.UserInfo("tcp", "a"))
		status, _ := post(t, s, http.MethodPost, nil, c.header, c.admits)
		same(t, c.name, status, http.StatusOK)
		status, header := post(t, s, http.MethodPost, nil, c.header, c.refuses)
		same(t, c.name, status, http.StatusUnauthorized)
		same(t, "the challenge", strings.HasPrefix(header.Get("WWW-Authenticate"), "Basic "), true)
	}
	for _, token := range []string{"t", "eyJ-no-JWT"} {
		s := run(t, Options{AuthToken: token, WebSocket: webSocketPort(WebSocketOptions{Upgrade: websocket.Options{Plain: true}})})
		acknowledging(t, s, nats.Token(token))
		for sent, want := range map[string]int{token: http.StatusOK, "wrong": http.StatusUnauthorized} {
			status, _ := post(t, s, http.MethodPost, nil, "Authorization", "Bearer "+sent)
			same(t, "the token "+sent, status, want)
		}
	}
}

func TestHTTPCertificateNamesUser(t *testing.T) {
	ca := newAuthority(t)
	port := webSocketPort(WebSocketOptions{TLS: ca.server(t), TLSOptions: TLSOptions{MapUsers: true}})
	port.TLS.ClientAuth, port.Upgrade.Plain = tls.RequireAndVerifyClientCert, true
	users := []User{{Name: "CN=till"}, {Name: "stream", Password: "s"}}
	s := run(t, Options{Users: users, WebSocket: port, Admit: func(_ context.Context, l *Login) (*Admission, error) {
		if l.Type() == "websocket" && l.TLS() == nil {
			t.Error("the login lacks its TLS")
		}
		return l.Listed()
	}})
	acknowledging(t, s, nats.UserInfo("stream", "s"))
	for name, want := range map[string]int{"till": http.StatusOK, "stranger": http.StatusUnauthorized} {
		cert := ca.issue(t, x509.Certificate{Subject: pkix.Name{CommonName: name}})
		status, _ := post(t, s, http.MethodPost, &tls.Config{RootCAs: ca.pool, Certificates: []tls.Certificate{cert}})
		same(t, name, status, want)
	}
}

func TestHTTPOrigins(t *testing.T) {
	const till, own = "http://till.example", "own"
	named := []websocket.Origin{till + ":80"}
	for _, c := range []struct {
		options websocket.Options
		origin  string
		admits  bool
	}{
		{websocket.Options{}, "", true},
		{websocket.Options{}, own, true},
		{websocket.Options{}, till, false},
		{websocket.Options{}, "null", false},
		{websocket.Options{Origins: named}, till, true},
		{websocket.Options{Origins: named}, "https://till.example", false},
		{websocket.Options{Origins: named}, own, false}, // as for WebSocket
		{websocket.Options{Origins: named, SameOrigin: true}, till, false},
	} {
		c.options.Plain = true
		s := run(t, Options{WebSocket: webSocketPort(WebSocketOptions{Upgrade: c.options})})
		acknowledging(t, s)
		if c.origin == own {
			c.origin = strings.Replace(s.URL(ConnWebSocket), "ws", "http", 1)
		}
		for method, want := range map[string]int{http.MethodOptions: http.StatusNoContent, http.MethodPost: http.StatusOK} {
			allowed := c.origin
			if !c.admits {
				want, allowed = http.StatusForbidden, ""
			}
			status, header := post(t, s, method, nil, "Origin", c.origin)
			if got := header.Get("Access-Control-Allow-Origin"); status != want || got != allowed {
				t.Errorf("%+v: %s gets the status %d, and allows %q", c, method, status, got)
			}
		}
	}
}

func TestHTTPIsOffByDefault(t *testing.T) {
	o := Options{WebSocket: webSocketPort(WebSocketOptions{})}
	s := run(t, o)
	acknowledging(t, s)
	status, _ := post(t, s, http.MethodPost, nil)
	same(t, "the status", status, http.StatusMethodNotAllowed)

	o.WebSocket = webSocketPort(WebSocketOptions{Upgrade: websocket.Options{Plain: true}})
	check(t, reload(s, o))
	status, _ = post(t, s, http.MethodPost, nil)
	same(t, "the status after a reload", status, http.StatusOK)
	_, err := dialWebSocket(t, s)
	check(t, err)
}

func TestHTTPFromAnApp(t *testing.T) {
	const app, headers = "capacitor://localhost", "nats-msg-id,traceparent"
	origin, _ := websocket.ParseOrigin(app)
	s := run(t, Options{WebSocket: webSocketPort(WebSocketOptions{Upgrade: websocket.Options{Plain: true, Origins: []websocket.Origin{origin}}})})
	acknowledging(t, s)
	_, header := post(t, s, http.MethodOptions, nil, "Origin", app, "Access-Control-Request-Headers", headers)
	same(t, "the allowed headers", header.Get("Access-Control-Allow-Headers"), headers)
	for origin, want := range map[string]int{app: http.StatusOK, "ionic://localhost": http.StatusForbidden} {
		status, _ := post(t, s, http.MethodPost, nil, "Origin", origin)
		same(t, origin, status, want)
	}
}
