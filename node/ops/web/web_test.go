package web

import (
	"bufio"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/node/ops/monitor"
)

func serve(t *testing.T, o Options) *Server {
	t.Helper()
	o.Addr, o.Log = "127.0.0.1:0", slog.New(slog.DiscardHandler)
	s, err := Start(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close(t.Context()) })
	return s
}

func get(t *testing.T, url string) (int, string) {
	t.Helper()
	resp, err := http.Get(url) //nolint:noctx // it is in this process
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(body)
}

// While the program starts or stops, it is unhealthy and reports why.
func TestUnready(t *testing.T) {
	s := serve(t, Options{Documents: func() (*monitor.Documents, error) { return nil, errors.New("it reads its store") }})
	for _, path := range []string{"/healthz", "/healthz?js-server-only=1", "/varz"} {
		if code, body := get(t, s.URL()+path); code != http.StatusServiceUnavailable || !strings.Contains(body, "it reads its store") {
			t.Errorf("%s: %d %s", path, code, body)
		}
	}
}

// Web pages of other origins may read the monitoring documents that nats-server has too, but not
// the health of the edges.
func TestOrigins(t *testing.T) {
	s := serve(t, Options{Documents: func() (*monitor.Documents, error) { return nil, nil }})
	resp, err := http.Get(s.URL() + "/healthz/exports") //nolint:noctx // it is in this process
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if got := resp.Header.Get("Access-Control-Allow-Origin"); got != "" {
		t.Errorf("%q may read it", got)
	}
}

// Idle connections, such as those of browsers, do not lock out new ones.
func TestManyIdle(t *testing.T) {
	s := serve(t, Options{Documents: func() (*monitor.Documents, error) { return nil, errors.New("it starts") }})
	for range maxConns + 10 {
		c, err := net.Dial("tcp", s.ln.Addr().String()) //nolint:noctx // it is in this process
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_ = c.SetDeadline(time.Now().Add(idleTimeout / 2))
		if _, err := io.WriteString(c, "GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
	}
}

// The page receives all paths below the base path, except the endpoints.
func TestPage(t *testing.T) {
	page := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, "page "+r.URL.Path) })
	s := serve(t, Options{Page: page, BasePath: "/shop", Documents: func() (*monitor.Documents, error) { return nil, errors.New("no") }})
	for path, want := range map[string]string{"": "page /", "/": "page /", "/fleet.json": "page /fleet.json", "/varz": "no\n"} {
		if _, body := get(t, s.URL()+path); body != want {
			t.Errorf("%s: %q, want %q", path, body, want)
		}
	}
}

func TestExportsWithoutALink(t *testing.T) {
	s := serve(t, Options{Documents: func() (*monitor.Documents, error) { return nil, nil }, LinkProblems: func() health.List { return health.List{health.LinkSetup.New("no edges block")} }})
	if code, body := get(t, s.URL()+"/healthz/exports"); code != http.StatusServiceUnavailable {
		t.Errorf("%d %s", code, body)
	}
}

func TestNoteDoesNotFailExports(t *testing.T) {
	s := serve(t, Options{Documents: func() (*monitor.Documents, error) { return nil, nil }, LinkProblems: func() health.List { return health.List{health.MQTTWaiting.Plain()} }})
	if code, body := get(t, s.URL()+"/healthz/exports"); code != http.StatusOK {
		t.Errorf("%d %s", code, body)
	}
}

// The health of exports is checked separately from the server's health.
func TestExports(t *testing.T) {
	s := serve(t, Options{Documents: func() (*monitor.Documents, error) { return nil, nil }, Fleet: func() (fleet.Report, bool) {
		return fleet.Report{Edges: []fleet.Edge{
			{Name: "one", State: fleet.Silent, Act: true, Conditions: health.List{health.LinkDown.New("Call.")}}, {Name: "two", State: fleet.InStep},
		}}, true
	}})
	for query, want := range map[string]struct {
		code int
		body string
	}{
		"":           {http.StatusServiceUnavailable, `{"status":"unavailable","errors":[{"type":"EXPORT","edge":"one","state":"silent","error":"Call."}]}`},
		"?edge=two":  {http.StatusOK, `{"status":"ok"}`},
		"?edge=none": {http.StatusNotFound, `{"status":"error","errors":[{"type":"EXPORT","edge":"none","state":"","error":"there is no edge of that name"}]}`},
	} {
		if code, body := get(t, s.URL()+"/healthz/exports"+query); code != want.code || body != want.body {
			t.Errorf("%s: %d %s", query, code, body)
		}
	}
}

// Connections that never send a request are closed to make room, so a health probe need not wait
// until they time out.
func TestSilentGiveWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		idlers := newIdleConns(3)
		var clients []net.Conn
		for _, state := range []http.ConnState{http.StateActive, http.StateNew, http.StateNew} {
			client, server := net.Pipe()
			clients = append(clients, client)
			idlers.track(server, http.StateNew)
			if state != http.StateNew {
				idlers.track(server, state)
			}
		}
		begun := time.Now()
		if _, err := clients[1].Read(make([]byte, 1)); err != io.EOF || time.Since(begun) != silentGrace {
			t.Errorf("the oldest silent connection ended after %v with %v", time.Since(begun), err)
		}
		time.Sleep(time.Second)
		if len(idlers.open) != 2 {
			t.Errorf("%d connections are open, want 2", len(idlers.open))
		}
	})
}

func TestPrivateEndpoints(t *testing.T) {
	for _, private := range []bool{true, false} {
		s := serve(t, Options{
			Documents: func() (*monitor.Documents, error) { return nil, errors.New("it starts") },
			Guard:     func(_, public http.Handler) http.Handler { return public }, PrivateMetrics: func() bool { return private },
			Metrics: http.NotFoundHandler(),
		})
		for path := range endpoints {
			if code, body := get(t, s.URL()+path); code != http.StatusUnauthorized {
				t.Errorf("%s: %d %s", path, code, body)
			}
		}
		if code, _ := get(t, s.URL()+"/metrics"); (code == http.StatusUnauthorized) != private {
			t.Errorf("/metrics: %d", code)
		}
		if code, body := get(t, s.URL()+"/healthz"); code != http.StatusServiceUnavailable {
			t.Errorf("a probe gets %d %s", code, body)
		}
	}
}

// Requests that never finish do not keep a probe out.
func TestStalledRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conns, began := newIdleConns(2), time.Now()
		var peers []net.Conn
		for range 2 {
			c, peer := net.Pipe()
			conns.track(c, http.StateNew)
			conns.track(c, http.StateActive)
			peers = append(peers, peer)
		}
		if _, err := peers[0].Read(make([]byte, 1)); err == nil || time.Since(began) != busyGrace {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}
