//go:build !windows

package node

import (
	"bufio"
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go/micro"

	"petiole/internal/config"
	"petiole/internal/nats/broker"
)

// These tests run on the fake clock of testing/synctest, so they cannot use sockets. They also
// avoid nats.go, whose pooled timers must not move between synctest bubbles.

// localRequest is a fake micro.Request. It implements only the methods that an authService without
// encryption calls.
type localRequest struct {
	micro.Request
	account *broker.Account
	reply   string
	data    []byte
}

func (r localRequest) Data() []byte { return r.data }

func (r localRequest) Respond(data []byte, _ ...micro.RespondOpt) error {
	r.account.Publish(r.reply, "", nil, data)
	return nil
}

// startInProcess starts a node without a listener, with d as its auth callout service.
func (d *authService) startInProcess(conf string) (*Node, *lockedBuffer) {
	t := d.t
	t.Helper()
	path := filepath.Join(t.TempDir(), "edge.conf")
	if err := os.WriteFile(path, []byte(conf), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, err := config.Load(path, config.Edge)
	if err != nil {
		t.Fatal(err)
	}
	cfg.NoListen = true
	log := new(lockedBuffer)
	n, err := Start(Program{Program: config.Edge}, cfg, slog.New(slog.NewTextHandler(log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Stop(); err != nil {
			t.Error(err)
		}
	})
	account := n.Broker.Account().Named("AUTH")
	if _, err := account.Handle("$SYS.REQ.USER.AUTH", func(m *broker.Msg) {
		go d.handle(localRequest{account: account, reply: string(m.Reply), data: bytes.Clone(m.Data)})
	}); err != nil {
		t.Fatal(err)
	}
	return n, log
}

// loginInProcess sends CONNECT and PING. The returned function checks the next line from the
// server, and how long after the login that line arrives.
func loginInProcess(t *testing.T, n *Node, user string) (expect func(line string, after time.Duration)) {
	t.Helper()
	conn, err := n.Broker.InProcessConn()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	began, lines := time.Now(), bufio.NewScanner(conn)
	lines.Scan() // skip the INFO line
	if _, err := fmt.Fprintf(conn, "CONNECT {\"verbose\":false,\"user\":%q}\r\nPING\r\n", user); err != nil {
		t.Fatal(err)
	}
	return func(line string, after time.Duration) {
		t.Helper()
		if !lines.Scan() || lines.Text() != line || time.Since(began) != after {
			t.Fatalf("%s got %q after %v, want %q after %v", user, lines.Text(), time.Since(began), line, after)
		}
	}
}

// If the auth callout service does not answer about one client, other clients are not delayed. Late
// and duplicate responses of the service are ignored.
func TestCalloutSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newAuthService(t)
		late := make(chan func(), 1)
		d.answer = func(r micro.Request, said *jwt.AuthorizationRequestClaims, text []byte) {
			if said.ConnectOptions.Username == "APP.slow" {
				late <- func() { _ = r.Respond(text) }
				return
			}
			_ = r.Respond(text)
			_ = r.Respond([]byte("nonsense"))
		}
		n, log := d.startInProcess(strings.Replace(d.conf(""), "1h", "500ms", 1))
		slow := loginInProcess(t, n, "APP.slow")
		answer := next(t, late)
		quick := loginInProcess(t, n, "APP.quick")
		quick("PONG", 0)
		slow("-ERR 'Authentication Timeout'", 500*time.Millisecond)
		synctest.Wait()
		if !strings.Contains(log.String(), "the authorization service has not answered within 500ms") {
			t.Errorf("the log does not say who is slow:\n%s", log)
		}
		answer()
		synctest.Wait()
		if conns := n.Broker.Conns(); len(conns) != 1 || conns[0].User != "APP.quick" {
			t.Errorf("connected: %+v", conns)
		}
	})
}

// A connection ends when its user's JWT expires.
func TestCalloutExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newAuthService(t)
		d.decide = func(_ *jwt.AuthorizationRequestClaims, user *jwt.UserClaims) string {
			user.Expires = time.Now().Add(2 * time.Second).Unix()
			return ""
		}
		n, _ := d.startInProcess(d.conf(""))
		expect := loginInProcess(t, n, "APP.short")
		expect("PONG", 0)
		expect("-ERR 'User Authentication Expired'", 2*time.Second)
	})
}
