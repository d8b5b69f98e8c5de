//go:build !windows

package node

import (
	"bufio"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/testwait"
)

// Configured accounts are isolated, share only what they export and import, and change with a
// reload.
func TestAccountsOfTheFile(t *testing.T) {
	before := `
listen: "127.0.0.1:-1"
jetstream { store_dir: "` + t.TempDir() + `" }
authorization { users: [ { user: till, password: p } ] }
`
	n, load, _ := startNode(t, before)
	connect := func(user string) *nats.Conn {
		t.Helper()
		nc, err := nats.Connect(n.Broker.ClientURL(), nats.UserInfo(user, "p"), nats.Timeout(testwait.Patience))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(nc.Close)
		return nc
	}
	streams := func(nc *nats.Conn) jetstream.JetStream {
		js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(testwait.Patience))
		if err != nil {
			t.Fatal(err)
		}
		return js
	}
	till := connect("till")
	if _, err := streams(till).CreateStream(t.Context(), jetstream.StreamConfig{Name: "SALES", Subjects: []string{"sales.>"}}); err != nil {
		t.Fatal(err)
	}
	cfg, err := load(before + `
accounts {
  LINE { users: [ { user: plc, password: p } ], exports: [ { service: stop } ] }
  OFFICE { users: [ { user: boss, password: p } ], imports: [ { service: { account: LINE, subject: stop }, to: line.stop } ] }
}
`)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := n.Reload(cfg); err != nil {
		t.Fatal(err)
	}
	plc, boss := connect("plc"), connect("boss")
	if _, err := streams(plc).AccountInfo(t.Context()); !errors.Is(err, jetstream.ErrJetStreamNotEnabledForAccount) {
		t.Errorf("streams in an account: %v", err)
	}
	if _, err := plc.Request("sales.1", nil, testwait.Patience); !errors.Is(err, nats.ErrNoResponders) {
		t.Errorf("the stream of others takes what the account publishes: %v", err)
	}
	if _, err := plc.Subscribe("stop", func(m *nats.Msg) { _ = m.Respond([]byte("stopped")) }); err != nil {
		t.Fatal(err)
	}
	if err := plc.Flush(); err != nil {
		t.Fatal(err)
	}
	if m, err := boss.Request("line.stop", nil, testwait.Patience); err != nil || string(m.Data) != "stopped" {
		t.Errorf("%v, %v", m, err)
	}
	if ack, err := streams(till).Publish(t.Context(), "sales.1", nil); err != nil || ack.Sequence != 1 {
		t.Errorf("%+v, %v", ack, err)
	}
	if cfg, err = load(before); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Reload(cfg); err != nil {
		t.Fatal(err)
	}
	if _, err := nats.Connect(n.Broker.ClientURL(), nats.UserInfo("plc", "p"), nats.Timeout(testwait.Patience)); !errors.Is(err, nats.ErrAuthorization) {
		t.Errorf("a user of an account that is gone: %v", err)
	}
}

// An account that a reload brings back has its streams immediately. Messages that its clients
// publish right after logging in are stored, even without a reply subject.
func TestAccountComesBack(t *testing.T) {
	const global = "authorization { users: [ { user: g, password: p } ] }\n"
	rest := "listen: \"127.0.0.1:-1\"\njetstream { store_dir: \"" + t.TempDir() + "\" }\n" + global
	with := rest + "accounts { A { jetstream: true, users: [ { user: a, password: p } ] } }\n"
	n, load, _ := startNode(t, with)
	connect := func() (*nats.Conn, error) {
		return nats.Connect(n.Broker.ClientURL(), nats.UserInfo("a", "p"), nats.NoReconnect(), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}), nats.Timeout(testwait.Patience))
	}
	nc, err := connect()
	if err != nil {
		t.Fatal(err)
	}
	js, err := nc.JetStream(nats.MaxWait(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := js.AddStream(&nats.StreamConfig{Name: "S", Subjects: []string{"s"}}); err != nil {
		t.Fatal(err)
	}
	var sent atomic.Uint64
	for range 100 {
		cfg, err := load(rest)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := n.Reload(cfg); err != nil {
			t.Fatal(err)
		}
		var wg sync.WaitGroup
		for range 4 {
			wg.Go(func() {
				for !publishAtOnce(n.Broker.Addr().String()) {
				}
				sent.Add(1)
			})
		}
		if cfg, err = load(with); err != nil {
			t.Fatal(err)
		}
		if _, err := n.Reload(cfg); err != nil {
			t.Fatal(err)
		}
		wg.Wait()
	}
	if nc, err = connect(); err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	if js, err = nc.JetStream(nats.MaxWait(testwait.Patience)); err != nil {
		t.Fatal(err)
	}
	if ack, err := js.Publish("s", nil); err != nil || ack.Sequence != sent.Load()+1 {
		t.Errorf("%+v, %v, after %d messages", ack, err, sent.Load())
	}
}

// publishAtOnce sends CONNECT and a publish to s in one write. It reports whether the login was
// accepted.
func publishAtOnce(addr string) bool {
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		return false
	}
	defer nc.Close()
	if _, err := nc.Write([]byte(`CONNECT {"user":"a","pass":"p","verbose":false}` + "\r\nPUB s 0\r\n\r\nPING\r\n")); err != nil {
		return false
	}
	for lines := bufio.NewScanner(nc); lines.Scan(); {
		if lines.Text() == "PONG" {
			return true
		}
	}
	return false
}

// A board without a real-time clock boots in 1970 and gets the correct time later. The status must
// show the real uptime, not the time since 1970.
func TestStatusAfterAStartIn1970(t *testing.T) {
	n, _, _ := startNode(t, `listen: "127.0.0.1:-1"`)
	n.start = in1970(n.start)
	if n.start.Year() != 1970 || time.Since(n.start) > time.Hour {
		t.Fatalf("time.Time is not what in1970 takes it for: %v", n.start)
	}
	if up := time.Since(n.Status().Start); up < 0 || up > time.Hour {
		t.Errorf("up %s", up)
	}
}

// If the system account is the only account, clients without a login join the global account. A
// reload that adds `authorization` ends that.
func TestGuestsBesideTheSystemAccount(t *testing.T) {
	file := `
listen: "127.0.0.1:-1"
jetstream { store_dir: "` + t.TempDir() + `" }
accounts { $SYS { users: [ { user: admin, password: p } ] } }
`
	n, load, _ := startNode(t, file)
	connect := func(opts ...nats.Option) (*nats.Conn, error) {
		nc, err := nats.Connect(n.Broker.ClientURL(), append(opts, nats.Timeout(testwait.Patience), nats.NoReconnect())...)
		if err == nil {
			t.Cleanup(nc.Close)
		}
		return nc, err
	}
	nc, err := connect()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := nc.Request("$JS.API.STREAM.NAMES", nil, testwait.Patience); err != nil {
		t.Errorf("JetStream of a guest: %v", err)
	}
	if _, err := connect(nats.UserInfo("admin", "wrong")); !errors.Is(err, nats.ErrAuthorization) {
		t.Errorf("a wrong password: %v", err)
	}
	cfg, err := load(file + "authorization { users: [ { user: till, password: p } ] }")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := n.Reload(cfg); err != nil {
		t.Fatal(err)
	}
	if _, err := connect(); !errors.Is(err, nats.ErrAuthorization) {
		t.Errorf("a guest after the reload: %v", err)
	}
}

// Clients without credentials (guests) get no user name, so no configured login can refer to them
// or collide with them. The server's INFO still says that authentication is required, as
// nats-server's does, because some clients send their credentials only in that case.
func TestGuestsLeaveLoginsAlone(t *testing.T) {
	connect := func(t *testing.T, listed string, opts ...nats.Option) (*nats.Conn, error) {
		n, _, _ := startNode(t, `listen: "127.0.0.1:-1", accounts { $SYS { users: [ { `+listed+` } ] } }`)
		nc, err := nats.Connect(n.Broker.ClientURL(), append(opts, nats.Timeout(testwait.Patience), nats.NoReconnect())...)
		t.Cleanup(nc.Close)
		return nc, err
	}
	t.Run("INFO", func(t *testing.T) {
		for _, listed := range []string{"user: admin, password: p", "nkey: UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4"} {
			if nc, err := connect(t, listed); err != nil || !nc.AuthRequired() {
				t.Errorf("%s: no login is asked for, or the guest is refused: %v", listed, err)
			}
		}
	})
	t.Run("claimed", func(t *testing.T) {
		if _, err := connect(t, "user: admin, password: p", nats.UserInfo("$guest", "")); !errors.Is(err, nats.ErrAuthorization) {
			t.Errorf("an unknown user: %v", err)
		}
	})
	t.Run("listed", func(t *testing.T) {
		if _, err := connect(t, `user: "$guest", password: p`, nats.UserInfo("$guest", "p")); err != nil {
			t.Error(err)
		}
	})
}

// in1970 returns t with its wall clock set to 1970 and its monotonic reading unchanged. In a
// time.Time with a monotonic reading, the first word holds a flag bit, 33 bits of seconds since
// 1885 and 30 bits of nanoseconds.
func in1970(t time.Time) time.Time {
	seconds := time.Date(1970, 1, 2, 0, 0, 0, 0, time.UTC).Sub(time.Date(1885, 1, 1, 0, 0, 0, 0, time.UTC)) / time.Second
	wall := (*uint64)(unsafe.Pointer(&t))
	*wall = 1<<63 | uint64(seconds)<<30 | *wall&(1<<30-1)
	return t
}
