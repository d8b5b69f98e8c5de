package link

import (
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/testwait"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transport"
)

// A URL with a password is refused, and the error does not show the password.
func TestURLErrorsShowNoPassword(t *testing.T) {
	for _, url := range []string{"quic://u:hidden@host:7423", "quic://u:hid den hidden@host", "quic://host:7423?password=hidden", "quic://u:hidden/@host:x"} {
		if _, err := newTarget(url, &auth.ClientTLS{}); err == nil || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%s: %v", url, err)
		}
	}
}

// idleEdge returns an edge that has not been started.
func idleEdge(t *testing.T, log *slog.Logger) *Edge {
	t.Helper()
	e, err := NewEdge(EdgeOptions{
		Config: EdgeConfig{URLs: []string{"quic://127.0.0.1:7423"}}, Device: linktest.Device(t), Sources: noExports{}, States: noExports{}, Log: log,
	})
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// An outage is logged once, although its errors differ.
func TestOutageIsLoggedOnce(t *testing.T) {
	now := time.Now()
	var log linktest.Log
	e := idleEdge(t, log.Logger())
	for range 10 {
		e.attemptFailed(e.targets[0], now, &transport.Error{Kind: transport.HandshakeTimeout, Err: errors.New("timeout")})
		e.attemptFailed(e.targets[0], now, &net.DNSError{Err: "no such host", Name: "hub"})
	}
	if n := log.Count("level=WARN"); n != 1 {
		t.Errorf("%d lines for one outage:\n%s", n, log.All())
	}
}

// An outage causes one log line when it begins and one when it ends.
func TestOutageInTheLog(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		addr := r.hub.Addr().String()
		var log linktest.Log
		r.hub.Close()
		e := r.edge(t, "quic://"+addr, func(o *EdgeOptions) {
			o.Log = log.Logger()
			o.Config.Timing.Attempt = 200 * time.Millisecond
		})
		testwait.Until(t, "a reason before an attempt has failed", func() bool { return e.Status().LastError != "" })
		testwait.Until(t, "several failures", func() bool { return e.Status().Attempts > 10 })
		r.startHub(t, addr, nil)
		testwait.Until(t, "the link is up", func() bool { return e.Status().Connected })
		synctest.Wait()
		if log.Count("level=WARN") != 1 || log.Count("link to hub is up") != 1 {
			t.Errorf("log of an outage:\n%s", log.All())
		}
	})
}

// Before the first attempt has failed, the status says what the edge waits for.
func TestNoAnswerYet(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		addr := r.hub.Addr().String()
		_, port, _ := net.SplitHostPort(addr)
		r.hub.Close()
		e := r.edge(t, "quic://"+addr, func(o *EdgeOptions) { o.Config.Timing.Attempt = testwait.Patience })
		testwait.Until(t, "a reason", func() bool { return e.Status().LastError != "" })
		if got, want := e.Status().LastError, "no answer yet from quic://"+addr+"; is UDP port "+port+" open?"; got != want {
			t.Errorf("status says %q, want %q", got, want)
		}
	})
}

// A local send failure is no refusal by the hub, so the edge retries without back-off.
func TestNetworkDown(t *testing.T) {
	e := idleEdge(t, nil)
	tg := e.targets[0]
	for range 10 {
		e.attemptFailed(tg, time.Now(), &transport.Error{Kind: transport.Unsent, Err: net.ErrClosed, Text: "sendmsg: network is unreachable"})
	}
	if tg.backoff != 0 || tg.next.After(time.Now()) {
		t.Errorf("the next attempt waits %v, backing off by %v", time.Until(tg.next), tg.backoff)
	}
	if text := e.Status().LastError; !strings.Contains(text, "local network") || !strings.Contains(text, "network is unreachable") {
		t.Errorf("status says %q", text)
	}
	e.attemptFailed(tg, time.Now(), &transport.Error{Kind: transport.Refused, Err: net.ErrClosed})
	if tg.backoff == 0 {
		t.Error("no back-off after a refusal")
	}
}

// A successful link clears the back-off from earlier refusals.
func TestSuccessClearsBackoff(t *testing.T) {
	e := idleEdge(t, nil)
	tg := e.targets[0]
	for range 5 {
		tg.refused(time.Now(), &e.conf.Timing, 0)
	}
	e.sessionEnded(tg, true, time.Now(), &frame.Error{Code: frame.CodeShutdown, Text: "the hub is shutting down"})
	if tg.backoff != 0 || tg.next.After(time.Now()) {
		t.Errorf("the next attempt waits %v, backing off by %v", time.Until(tg.next), tg.backoff)
	}
}
