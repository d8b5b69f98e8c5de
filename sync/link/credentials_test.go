package link

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"

	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/testwait"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transfer"
	"petiole/sync/transport"
)

// writeCredentials puts the credentials of a new user into a file, and returns its key.
func writeCredentials(t *testing.T, file string) string {
	t.Helper()
	account, err := nkeys.CreateAccount(nkeys.AlgEd25519)
	if err != nil {
		t.Fatal(err)
	}
	user := linktest.Device(t)
	id, _ := user.PublicKey()
	seed, _ := user.Seed()
	token, err := jwt.NewUserClaims(id).Encode(account)
	if err != nil {
		t.Fatal(err)
	}
	text, err := jwt.FormatUserConfig(token, seed)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return id
}

// directory authorizes users by name.
type directory struct {
	mu    sync.Mutex
	users map[string]*auth.Grant
	why   string // error text for unknown users
}

func (d *directory) set(user string, g *auth.Grant, why string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.users, d.why = map[string]*auth.Grant{user: g}, why
}

func (d *directory) login(_ context.Context, p *auth.JWTLogin) (*auth.Grant, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	g := d.users[p.Key]
	if g == nil || !g.Expires.IsZero() && !time.Now().Before(g.Expires) {
		return nil, &frame.Error{Code: frame.CodeAuth, Text: d.why}
	}
	return g, nil
}

// grantOf lets a user write one stream of account A.
func grantOf(user, stream string) *auth.Grant {
	return &auth.Grant{
		User: user, Account: "A",
		MayWrite: func(s string) (bool, bool) { return s == stream, true },
		Remedy:   func(s string) string { return "permit " + s },
	}
}

// An edge with credentials writes the streams that they permit. It learns at once why they were
// revoked, and reconnects by itself with the same or new ones.
func TestCredentialsFile(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		file := filepath.Join(t.TempDir(), "edge.creds")
		user := writeCredentials(t, file)
		d := &directory{}
		d.set(user, grantOf("press", "PLANT"), "")
		r.prepareHub(t, func(o *HubOptions) { o.Login = d.login })
		r.stream.AddN(10, 10)
		var log linktest.Log
		e := r.edge(t, r.url(), func(o *EdgeOptions) {
			o.Config.Auth = auth.Login{Credentials: file}
			o.Config.Exports = append(o.Config.Exports, transfer.Export{Stream: "READINGS", To: "SECRET"})
			o.Log = log.Logger()
		})
		r.targets.WaitCount(t, "A/PLANT", 10)
		testwait.Until(t, "what is not permitted to be told", func() bool {
			return strings.Contains(e.Status().Exports[1].LastError, "may not write stream SECRET")
		})

		d.set(user, grantOf("press", "OTHER"), "")
		r.hub.Review("B") // reviewing a different account does not affect this edge
		if !e.Status().Exports[0].Active {
			t.Error("the export has ended")
		}
		r.hub.Review("A")
		testwait.Until(t, "the export to end", func() bool {
			x := e.Status().Exports[0]
			return !x.Active && strings.Contains(x.LastError, "PLANT")
		})
		if e.Status().Connects != 1 {
			t.Error("another permission has taken the connection down")
		}
		d.set(user, grantOf("press", "PLANT"), "")
		r.hub.Review()
		r.stream.AddN(10, 10)
		r.targets.WaitCount(t, "A/PLANT", 20)

		d.set("", nil, "these credentials have been revoked")
		began := time.Now()
		r.hub.Review("A")
		testwait.Until(t, "the link to end", func() bool {
			st := e.Status()
			return !st.Connected && strings.Contains(st.LastError, "have been revoked")
		})
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("the link has ended after %v", took)
		}
		r.stream.AddN(10, 10)
		d.set(writeCredentials(t, file), grantOf("press2", "PLANT"), "these credentials have been revoked")
		r.targets.WaitCount(t, "A/PLANT", 30)
		linktest.InOrder(t, r.targets.Seqs("A/PLANT"), 1, 30)
		if log.Count("have been revoked") == 0 {
			t.Errorf("the log does not say why: %v", log.All())
		}

		// An unusable credentials file neither ends the link nor prevents a reconnect.
		if err := os.WriteFile(file, []byte("half"), 0o600); err != nil {
			t.Fatal(err)
		}
		connects := e.Status().Connects
		r.hub.mu.Lock()
		for _, c := range r.hub.edges {
			c.Cancel(&frame.Error{Code: frame.CodeShutdown, Text: "again"})
		}
		r.hub.mu.Unlock()
		testwait.Until(t, "connected again", func() bool { st := e.Status(); return st.Connected && st.Connects > connects })
	})
}

// The link ends when credentials expire, and stays if they were renewed meanwhile.
func TestCredentialsExpire(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		file := filepath.Join(t.TempDir(), "edge.creds")
		user := writeCredentials(t, file)
		expiring := func(d time.Duration) *auth.Grant {
			g := grantOf("press", "PLANT")
			g.Expires = time.Now().Add(d)
			return g
		}
		d := &directory{}
		d.set(user, expiring(time.Hour), "")
		r.prepareHub(t, func(o *HubOptions) { o.Login = d.login })
		r.stream.AddN(10, 10)
		e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Auth = auth.Login{Credentials: file} })
		r.targets.WaitCount(t, "A/PLANT", 10)
		d.set(user, expiring(300*time.Millisecond), "these credentials have expired")
		r.hub.Review()
		testwait.Until(t, "the link to end", func() bool {
			st := e.Status()
			return !st.Connected && strings.Contains(st.LastError, "have expired")
		})
		r.stream.AddN(10, 10)
		d.set(user, expiring(time.Hour), "")
		r.targets.WaitCount(t, "A/PLANT", 20)
	})
}

// A hub without an operator refuses an edge's JWT, and its error says which login to use instead.
func TestCredentialsWithoutOperator(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		file := filepath.Join(t.TempDir(), "edge.creds")
		writeCredentials(t, file)
		e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Auth = auth.Login{Credentials: file} })
		testwait.Until(t, "the remedy", func() bool { return strings.Contains(e.Status().LastError, "set `user` and `password`") })
	})
}

// movingTransport shows a hub all its connections at the address in peer.
type movingTransport struct {
	transport.Transport
	peer *atomic.Pointer[net.UDPAddr]
}

func (m movingTransport) Listen(addr string, o transport.Options) (transport.Listener, error) {
	l, err := m.Transport.Listen(addr, o)
	return movingListener{l, m.peer}, err
}

type movingListener struct {
	transport.Listener
	peer *atomic.Pointer[net.UDPAddr]
}

func (m movingListener) Accept(ctx context.Context) (transport.Conn, error) {
	c, err := m.Listener.Accept(ctx)
	return movingConn{c, m.peer}, err
}

type movingConn struct {
	transport.Conn
	peer *atomic.Pointer[net.UDPAddr]
}

func (m movingConn) RemoteAddr() net.Addr { return m.peer.Load() }

// A connection that moves stays only at addresses that its login permits. The hub shows the present one.
func TestMoveToAForbiddenAddress(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		file := filepath.Join(t.TempDir(), "edge.creds")
		writeCredentials(t, file)
		var peer atomic.Pointer[net.UDPAddr]
		moveTo := func(ip string) { peer.Store(&net.UDPAddr{IP: net.ParseIP(ip), Port: 1}) }
		moveTo("10.0.0.1")
		r.prepareHub(t, func(o *HubOptions) {
			o.Transport = movingTransport{o.Transport, &peer}
			o.Login = func(_ context.Context, p *auth.JWTLogin) (*auth.Grant, error) {
				if !strings.HasPrefix(p.Addr, "10.") {
					return nil, &frame.Error{Code: frame.CodeAuth, Text: "not from there"}
				}
				return grantOf("press", "PLANT"), nil
			}
		})
		e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Auth = auth.Login{Credentials: file} })
		e.Await(t.Context())
		moveTo("10.0.0.2")
		time.Sleep(10 * time.Second)
		if all := r.hub.Fleet(time.Now()); len(all) != 1 || all[0].Address != "10.0.0.2:1" || e.Status().Connects != 1 {
			t.Errorf("after a permitted move: %+v", all)
		}
		moveTo("192.0.2.1")
		testwait.Until(t, "the link to end", func() bool { return strings.Contains(e.Status().LastError, "not from there") })
	})
}
