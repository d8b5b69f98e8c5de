package broker

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/nats/websocket"
	"petiole/internal/testkit/testwait"
)

func webSocketPort(o WebSocketOptions) *WebSocketOptions {
	o.Host, o.Port, o.HandshakeTimeout = "127.0.0.1", -1, testwait.Patience
	return &o
}

func dialWebSocket(t *testing.T, s *Server, opts ...nats.Option) (*nats.Conn, error) {
	nc, err := nats.Connect(s.URL(ConnWebSocket), append(opts, nats.Timeout(testwait.Patience), nats.NoReconnect())...)
	if err == nil {
		t.Cleanup(nc.Close)
	}
	return nc, err
}

// TestWebSocketCarriesMessages sends messages around the sizes at which frames change their form.
func TestWebSocketCarriesMessages(t *testing.T) {
	ca := newAuthority(t)
	payload := append(make([]byte, 200_000), bytes.Repeat([]byte("21.5;"), 40_000)...)
	_, _ = rand.NewChaCha8([32]byte{}).Read(payload[:200_000])
	for _, c := range []struct{ tls, compress bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
		port, opts := webSocketPort(WebSocketOptions{Upgrade: websocket.Options{Compression: true}}), []nats.Option{nats.Compression(c.compress)}
		if c.tls {
			port.TLS, opts = ca.server(t), append(opts, nats.Secure(&tls.Config{RootCAs: ca.pool}))
		}
		s := run(t, Options{WebSocket: port})
		nc, err := dialWebSocket(t, s, opts...)
		check(t, err)
		own, plain := subscribe(t, nc, "a"), subscribe(t, dial(t, s), "a")
		for _, size := range []int{0, 110, 111, 112, websocket.MaxData - 20, websocket.MaxData, len(payload)} {
			want := payload[len(payload)-size:]
			check(t, nc.Publish("a", want))
			if !bytes.Equal(next(t, own).Data, want) || !bytes.Equal(next(t, plain).Data, want) {
				t.Fatalf("%+v: a message of %d bytes has changed", c, size)
			}
		}
		testwait.Until(t, "no bytes are pending", func() bool { return s.Conns()[0].Pending == 0 })
		if conn := s.Conns()[0]; conn.Type() != "websocket" || conn.TLS != c.tls || conn.c.ws.compress != c.compress {
			t.Errorf("%+v: %+v", c, conn)
		}
	}
}

func TestPortsHaveTheirOwnLogins(t *testing.T) {
	users := []User{{Name: "tcp", Password: "a", ConnTypes: []string{ConnStandard}}, {Name: "web", Password: "b", ConnTypes: []string{ConnWebSocket}}}
	cookies := func(text string) nats.Option { return nats.WebSocketConnectionHeaders(http.Header{"Cookie": {text}}) }
	for _, c := range []struct {
		name            string
		server          Options
		port            WebSocketOptions
		admits, refuses nats.Option
	}{
		{"connection types", Options{Users: users}, WebSocketOptions{}, nats.UserInfo("web", "b"), nats.UserInfo("tcp", "a")},
		{"own user", Options{AuthToken: "t"}, WebSocketOptions{User: "u", Password: "p"}, nats.UserInfo("u", "p"), nats.Token("t")},
		{"own token", Options{}, WebSocketOptions{Token: "t"}, nats.Token("t"), nats.Name("anonymous")},
		{"own no_auth_user", Options{Users: users}, WebSocketOptions{NoAuthUser: "web"}, nats.Name("anonymous"), nats.UserInfo("web", "x")},
		{"cookies", Options{Users: users}, WebSocketOptions{UserCookie: "u", PasswordCookie: "p"}, cookies("u=web; p=b"), cookies("u=web; q=b")},
		{"token cookie", Options{AuthToken: "t"}, WebSocketOptions{TokenCookie: "k"}, cookies("k=t"), cookies("k=x")},
	} {
		c.server.WebSocket = webSocketPort(c.port)
		s := run(t, c.server)
		nc, err := dialWebSocket(t, s, c.admits)
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		if _, err := dialWebSocket(t, s, c.refuses); !errors.Is(err, nats.ErrAuthorization) {
			t.Errorf("%s: the wrong login gets %v", c.name, err)
		}
		if other, err := nats.Connect(s.ClientURL(), c.admits, nats.Timeout(testwait.Patience)); err == nil {
			if other.Close(); c.name != "own token" { // only that server needs no login
				t.Errorf("%s: the login also works on the TCP port", c.name)
			}
		}
		check(t, reload(s, c.server))
		check(t, nc.Flush())
	}
}

func TestWebSocketCertificateNamesUser(t *testing.T) {
	ca := newAuthority(t)
	port := webSocketPort(WebSocketOptions{TLS: ca.server(t), TLSOptions: TLSOptions{MapUsers: true}})
	port.TLS.ClientAuth = tls.RequireAndVerifyClientCert
	s := run(t, Options{Users: []User{{Name: "CN=panel"}}, WebSocket: port, Admit: func(_ context.Context, l *Login) (*Admission, error) {
		if l.TLS() == nil || l.Type() != "websocket" {
			t.Errorf("login of type %s with TLS %v", l.Type(), l.TLS())
		}
		return l.Listed()
	}})
	cert := ca.issue(t, x509.Certificate{Subject: pkix.Name{CommonName: "panel"}})
	_, err := dialWebSocket(t, s, nats.Secure(&tls.Config{RootCAs: ca.pool, Certificates: []tls.Certificate{cert}}))
	check(t, err)
	same(t, "user", s.Conns()[0].User, "CN=panel")
}

// wsFrame returns a short frame. Its mask is zero, which leaves the payload readable.
func wsFrame(first byte, payload string) string {
	return string([]byte{first, 0x80 | byte(len(payload)), 0, 0, 0, 0}) + payload
}

// pipeWebSocket connects to the WebSocket port of s without a network, and completes the handshake.
func pipeWebSocket(t *testing.T, s *Server, path string) *raw {
	theirs, ours := net.Pipe()
	t.Cleanup(func() { _ = theirs.Close() })
	s.accept(&pipe{Conn: ours}, ConnWebSocket)
	r := &raw{tb: t, conn: theirs, r: bufio.NewReader(theirs)}
	r.send("GET " + path + " HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nX-Forwarded-For: 192.0.2.7\r\n" +
		"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n")
	response, err := http.ReadResponse(r.r, nil)
	check(t, err)
	check(t, response.Body.Close())
	same(t, "status", response.StatusCode, http.StatusSwitchingProtocols)
	if path != "/mqtt" {
		r.expect("\x82\x7e")
		_, err := r.r.ReadString('\n') // INFO; the low byte of its length may be a line feed too
		for err == nil && r.r.Buffered() > 0 {
			_, err = r.r.ReadString('\n')
		}
		check(t, err)
	}
	return r
}

// unstarted returns a server without ports for a synctest bubble.
func unstarted(t *testing.T, opts Options) *Server {
	s, err := New(opts)
	check(t, err)
	t.Cleanup(func() { check(t, s.Shutdown(context.Background())) })
	return s
}

func TestWebSocketEndings(t *testing.T) {
	for _, c := range []struct{ name, send, want string }{
		{"close", wsFrame(0x81, "PING\r\n") + wsFrame(0x89, "hi") + wsFrame(0x88, "\x0f\xa0"), "PONG\r\n|\x88\x02\x0f\xa0"},
		{"bad frame", "\x82\x01a", "\x88\x19\x03\xeathe frame is not masked"},
		{"bad operation", wsFrame(0x82, "WHAT\r\n"), "-ERR 'Unknown Protocol Operation'\r\n\x88\x14\x03\xeaProtocol Violation"},
		{"large message", wsFrame(0x82, "PUB a 9999999\r\n"), "-ERR 'Maximum Payload Violation'\r\n\x88\x22\x03\xf1Maximum Message Payload Exceeded"},
		{"silence", wsFrame(0x89, "hi"), "\x8a\x02hi\x82\x06PING\r\n|\x03\xe9Stale Connection"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := unstarted(t, Options{PingInterval: time.Hour, WebSocket: &WebSocketOptions{PingInterval: time.Second}})
			r, began := pipeWebSocket(t, s, "/"), time.Now()
			same(t, "forwarded for", s.Conns()[0].ForwardedFor, "192.0.2.7")
			r.send(c.send)
			got, _ := io.ReadAll(r.r)
			first, last, _ := strings.Cut(c.want, "|")
			if !strings.Contains(string(got), first) || !strings.HasSuffix(string(got), last) || time.Since(began) > time.Minute {
				t.Errorf("%s: %q after %v, want %q", c.name, got, time.Since(began), c.want)
			}
		})
	}
}

func TestWebSocketHandshakeTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		theirs, ours := net.Pipe()
		unstarted(t, Options{WebSocket: &WebSocketOptions{}}).accept(&pipe{Conn: ours}, ConnWebSocket)
		began := time.Now()
		_, _ = io.Copy(io.Discard, theirs)
		same(t, "time until the close", time.Since(began), DefaultHandshakeTimeout)
	})
}

// The end of a slow login interrupts a read in the middle of a frame.
func TestWebSocketSlowLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(&Admission{}, true)
		r := pipeWebSocket(t, unstarted(t, Options{Admit: g.admit, WebSocket: &WebSocketOptions{}}), "/")
		later := wsFrame(0x82, "SUB a 1\r\n") + wsFrame(0x82, "PUB a 1\r\nx\r\n")
		r.send(wsFrame(0x82, hello("slow")) + later[:3])
		<-g.asked
		r.send(later[3:20])
		g.open <- nil
		r.expect("\x82\x06PONG\r\n")
		r.send(later[20:])
		r.expect("\x82\x0eMSG a 1 1\r\nx\r\n")
	})
}

// A client that sends pings and never reads cannot make the server keep the pongs.
// mute is a protocol that ignores its client.
type mute struct{ Protocol }

func (mute) Farewell(error, bool) []byte { return nil }
func (mute) Closed(error)                {}

func TestMQTTOverWebSocketGetsPings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := unstarted(t, Options{WebSocket: &WebSocketOptions{PingInterval: time.Second}})
		s.ServeMQTT(MQTT{Open: func(*Conn) Protocol { return mute{} }})
		r, began := pipeWebSocket(t, s, "/mqtt"), time.Now()
		for range 5 { // more than ping_max, without an answer
			r.expect("\x89\x00")
		}
		same(t, "the time", time.Since(began), 5*time.Second)
		only(t, s).disconnect(errShutdown)
	})
}

func TestWebSocketPongsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := unstarted(t, Options{WebSocket: &WebSocketOptions{}})
		pipeWebSocket(t, s, "/").send(strings.Repeat(wsFrame(0x89, strings.Repeat("x", 125)), 1000))
		synctest.Wait()
		if pending := s.Conns()[0].Pending; pending > 3*maxPongs {
			t.Errorf("%d bytes are pending", pending)
		}
		only(t, s).disconnect(errShutdown)
	})
}

func TestSilentWebSocketsAreNoClients(t *testing.T) {
	s := run(t, Options{MaxConn: 2, WebSocket: webSocketPort(WebSocketOptions{})})
	for range 5 {
		conn, err := net.Dial("tcp", s.ListenAddr(ConnWebSocket).String())
		check(t, err)
		t.Cleanup(func() { _ = conn.Close() })
	}
	testwait.Until(t, "all sockets are accepted", func() bool { return s.Sockets() == 5 })
	dial(t, s)
	_, err := dialWebSocket(t, s)
	check(t, err)
	if _, err := dialWebSocket(t, s); err == nil || s.Stats().Connections != 2 {
		t.Errorf("a third client gets %v, and the server has %d", err, s.Stats().Connections)
	}
}

func TestReloadClosesPagesOfAWithdrawnOrigin(t *testing.T) {
	allow := func(origins ...websocket.Origin) Options {
		return Options{WebSocket: webSocketPort(WebSocketOptions{Upgrade: websocket.Options{Origins: origins}})}
	}
	s := run(t, allow("http://old:80", "http://new:80"))
	var pages []*nats.Conn
	for _, origin := range []string{"http://old", "http://new"} {
		nc, err := dialWebSocket(t, s, nats.WebSocketConnectionHeaders(http.Header{"Origin": {origin}}))
		check(t, err)
		pages = append(pages, nc)
	}
	check(t, s.Reload(allow("http://new:80")))
	testwait.Until(t, "the old page is closed", pages[0].IsClosed)
	check(t, pages[1].Flush())
}
