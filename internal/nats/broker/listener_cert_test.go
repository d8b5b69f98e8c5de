package broker

import (
	"crypto/tls"
	"testing"
)

func TestWebSocketDoesNotBypassCertificatesOfMQTT(t *testing.T) {
	verify := &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert}
	users := []User{{Name: "u", Password: "p"}}
	for name, c := range map[string]struct {
		server              Options
		ws                  ListenerOptions
		anonymous, password bool // whether such a client is admitted
	}{
		"no logins":         {},
		"TLS alone":         {ws: ListenerOptions{TLS: &tls.Config{}}},
		"both verify":       {ws: ListenerOptions{TLS: verify}, anonymous: true, password: true},
		"user of WebSocket": {ws: ListenerOptions{User: "u", Password: "p"}, password: true},
		"no_auth_user":      {server: Options{Users: users, NoAuthUser: "u"}, password: true},
		"guests":            {server: Options{Users: users, Guests: true}, password: true},
	} {
		o := &c.server
		o.MQTT, o.WebSocket = &ListenerOptions{TLS: verify}, &WebSocketOptions{ListenerOptions: c.ws}
		a, err := newAuth(o)
		if err != nil {
			t.Fatal(err)
		}
		listeners, err := newListeners(o, a)
		if err != nil {
			t.Fatal(err)
		}
		admits := func(kind string, arg *connectArg) bool {
			_, err := listeners[kind].auth.listed(&identity{arg: arg, kind: kind})
			return err == nil
		}
		if got := admits(ConnMQTTWS, &connectArg{}); got != c.anonymous {
			t.Errorf("%s: an anonymous client is admitted: %v", name, got)
		}
		if got := admits(ConnMQTTWS, &connectArg{User: "u", Pass: "p"}); got != c.password {
			t.Errorf("%s: a client with a password is admitted: %v", name, got)
		}
		if !admits(ConnMQTT, &connectArg{}) || c.ws.User == "" && !admits(ConnWebSocket, &connectArg{}) {
			t.Errorf("%s: another connection type needs a password", name)
		}
	}
}
