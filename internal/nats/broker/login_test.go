package broker

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/internal/testkit/testwait"
)

// gate is an Options.Admit whose decisions the test controls.
type gate struct {
	asked chan string // receives the name of each client whose login is being decided; may be nil
	open  chan error  // supplies the result of the next login; if the channel is nil, all clients are admitted
	adm   atomic.Pointer[Admission]
}

func (g *gate) admit(ctx context.Context, l *Login) (*Admission, error) {
	adm := g.adm.Load()
	if g.asked == nil || l.Name == "quick" {
		return adm, nil
	}
	g.asked <- l.Name
	select {
	case err := <-g.open:
		return adm, err
	case <-ctx.Done():
		g.asked <- "gave up"
		return nil, ctx.Err()
	}
}

func newGate(adm *Admission, slow bool) *gate {
	g := &gate{}
	if slow {
		g.asked, g.open = make(chan string, 10), make(chan error)
	}
	g.adm.Store(adm)
	return g
}

// hello returns CONNECT and PING for a client of that name.
func hello(name string) string {
	return fmt.Sprintf("CONNECT {\"verbose\":false,\"name\":%q,\"headers\":true}\r\nPING\r\n", name)
}

func TestAdmitMayTakeLong(t *testing.T) {
	adm := &Admission{User: &User{Name: "al", Account: "A", Permissions: &Permissions{Publish: SubjectPermission{Allow: []string{"a"}}}}, Tags: []string{"x:1"}}
	g := newGate(adm, true)
	s := run(t, Options{Admit: g.admit})
	slow := rawDial(t, s)
	slow.send(hello("slow"))
	if name := <-g.asked; name != "slow" {
		t.Fatal(name)
	}
	quick := rawDial(t, s)
	quick.send(hello("quick") + "SUB > 1\r\nPING\r\n")
	quick.expect("PONG\r\nPONG\r\n") // this client is served while the other one still waits for its decision
	slow.send("PUB a 1\r\nx\r\nPUB b 0\r\n\r\n")
	if n := s.account("A").conns(); n != 1 {
		t.Errorf("%d clients in the account", n)
	}
	g.open <- nil
	slow.expect("PONG\r\n-ERR 'Permissions Violation for Publish to \"b\"'\r\n")
	quick.expect("MSG a 1 1\r\nx\r\n")
	for _, c := range s.Conns() {
		if c.User != "al" || c.Account != "A" || c.Admission != adm {
			t.Errorf("%+v", c)
		}
	}
	g.open = make(chan error, 1)
	g.open <- errors.New("a reason for the log")
	refused := rawDial(t, s)
	refused.send(hello("refused"))
	refused.expect("-ERR 'Authorization Violation'\r\n")
	refused.expectEOF()
}

// A client that disconnects during its login decision is dropped at once. A client that has only
// half-closed is served.
func TestClientLeavesBeforeItIsAdmitted(t *testing.T) {
	g := newGate(&Admission{}, true)
	s := run(t, Options{Admit: g.admit, AuthTimeout: time.Hour})
	r := rawDial(t, s)
	r.send(hello("leaves"))
	<-g.asked
	_ = r.conn.Close()
	if what := <-g.asked; what != "gave up" {
		t.Error(what)
	}
	testwait.Until(t, "the client's place to be free", func() bool { return s.Stats().Connections == 0 })
	if st := s.Stats(); st.AuthErrors != 0 {
		t.Errorf("%d errors", st.AuthErrors)
	}
	got := make(chan string, 1)
	_, err := s.Account().Handle("last.word", func(m *Msg) { got <- string(m.Data) })
	check(t, err)
	r = rawDial(t, s)
	r.send(hello("says all at once") + "PUB last.word 3\r\nbye\r\n")
	check(t, r.conn.(*net.TCPConn).CloseWrite())
	<-g.asked
	g.open <- nil
	if text := <-got; text != "bye" {
		t.Error(text)
	}
}

func TestAdmitOverTLS(t *testing.T) {
	ca := newAuthority(t)
	g := newGate(&Admission{}, true)
	s := run(t, Options{TLS: ca.server(t), TLSOptions: TLSOptions{First: true}, Admit: g.admit})
	conn, err := tls.Dial("tcp", s.Addr().String(), &tls.Config{RootCAs: ca.pool})
	check(t, err)
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(testwait.Patience))
	r := &raw{tb: t, conn: conn, r: bufio.NewReader(conn)}
	_, err = r.r.ReadString('\n')
	check(t, err)
	r.send(hello("a"))
	<-g.asked
	r.send("SUB a 1\r\n")
	r.send("PUB a 1\r\nx\r\n")
	g.open <- nil
	r.expect("PONG\r\nMSG a 1 1\r\nx\r\n")
}

// in returns an in-process client, for tests in a synctest bubble.
func in(t *testing.T, s *Server) *raw {
	t.Helper()
	conn, err := s.InProcessConn()
	check(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	r := &raw{tb: t, conn: conn, r: bufio.NewReader(conn)}
	r.info, err = r.r.ReadString('\n')
	check(t, err)
	return r
}

func TestAdmissionExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(&Admission{User: &User{Name: "al", Account: "A"}, Expires: time.Now().Add(time.Hour)}, false)
		s, err := New(Options{NoListen: true, Admit: g.admit, PingInterval: 24 * time.Hour})
		check(t, err)
		defer func() { check(t, s.Shutdown(context.Background())) }()
		r := in(t, s)
		r.send(hello("a"))
		r.expect("PONG\r\n")
		time.Sleep(time.Hour - time.Second)
		g.adm.Store(&Admission{User: &User{Name: "al", Account: "A"}, Expires: time.Now().Add(time.Hour)})
		s.Reconsider("A")
		synctest.Wait()
		began := time.Now()
		r.expect("-ERR 'User Authentication Expired'\r\n")
		if d := time.Since(began); d != time.Hour {
			t.Errorf("after %v", d)
		}
	})
}

// Reconsider affects only the account's clients, including those whose login is being decided.
func TestReconsider(t *testing.T) {
	var revoked atomic.Bool
	deciding, decided := make(chan bool), make(chan bool)
	s := run(t, Options{Admit: func(_ context.Context, l *Login) (*Admission, error) {
		no := revoked.Load() && l.User == "A"
		if l.Name == "late" {
			deciding <- true
			<-decided
		}
		if no {
			return nil, fmt.Errorf("it is on a list: %w", ErrRevoked)
		}
		if l.Admitted != nil && l.User != "A" {
			return nil, errors.New("nobody has asked about this one")
		}
		return &Admission{User: &User{Name: "al", Account: l.User}}, nil
	}})
	as := func(account, name string) *raw {
		r := rawDial(t, s)
		r.send(strings.Replace(hello(name), "{", fmt.Sprintf("{\"user\":%q,", account), 1))
		return r
	}
	a, b := as("A", "a"), as("B", "b")
	a.expect("PONG\r\n")
	b.expect("PONG\r\n")
	late := as("A", "late")
	<-deciding
	revoked.Store(true)
	s.Reconsider("A")
	a.expect("-ERR 'User Authentication Revoked'\r\n")
	a.expectEOF()
	decided <- true // let the pending login decision finish; Reconsider has made it outdated, so the server decides again
	<-deciding
	decided <- true
	late.expect("-ERR 'Authorization Violation'\r\n")
	b.send("PING\r\n")
	b.expect("PONG\r\n")
}

func TestLoginIsSigned(t *testing.T) {
	pair, err := nkeys.CreateUser(nkeys.AlgEd25519)
	check(t, err)
	key, err := pair.PublicKey()
	check(t, err)
	s := run(t, Options{Admit: func(_ context.Context, l *Login) (*Admission, error) {
		if _, err := l.Listed(); err == nil || !l.Signed(key) || l.JWT != "token" {
			return nil, ErrNotAuthorized
		}
		return &Admission{User: &User{NKey: key}, MaxSubs: -1, MaxPayload: 3}, nil
	}})
	r := rawDial(t, s)
	_, nonce, _ := strings.Cut(r.info, `"nonce":"`)
	nonce, _, _ = strings.Cut(nonce, `"`)
	sig, err := pair.Sign([]byte(nonce))
	check(t, err)
	r.send(fmt.Sprintf("CONNECT {\"verbose\":false,\"protocol\":1,\"jwt\":\"token\",\"sig\":%q}\r\nPING\r\n", base64.RawURLEncoding.EncodeToString(sig)))
	r.expect("PONG\r\n")
	if line, _ := r.r.ReadString('\n'); !strings.Contains(line, `"max_payload":3,`) {
		t.Error(line)
	}
	r.send("SUB a 1\r\nPUB a 4\r\nabcd\r\n")
	r.expect("-ERR 'maximum subscriptions exceeded'\r\n-ERR 'Maximum Payload Violation'\r\n")
	_, _ = io.Copy(io.Discard, r.conn)
}

// Such a login is longer than max_control_line, and its signature says that it is a client's.
func TestLoginWithMLDSA(t *testing.T) {
	pair, err := nkeys.CreateUser(nkeys.AlgMLDSA44)
	check(t, err)
	key, err := pair.PublicKey()
	check(t, err)
	const tooLong = "-ERR 'maximum control line exceeded'\r\n"
	for name, c := range map[string]struct {
		options       Options
		context, want string
	}{
		"as a client":            {Options{}, nkeys.ContextClientAuthNonceV1, "PONG\r\n"},
		"as a leaf node":         {Options{}, nkeys.ContextLeafAuthNonceV1, "-ERR 'Authorization Violation'\r\n"},
		"a low max_connect_line": {Options{MaxConnectLine: 5000}, nkeys.ContextClientAuthNonceV1, tooLong},
		"a low max_control_line": {Options{MaxControlLine: 1024}, nkeys.ContextClientAuthNonceV1, tooLong},
	} {
		t.Run(name, func(t *testing.T) {
			c.options.Users = []User{{NKey: key}}
			r := rawDial(t, run(t, c.options))
			_, nonce, _ := strings.Cut(r.info, `"nonce":"`)
			nonce, _, _ = strings.Cut(nonce, `"`)
			sig, err := pair.SignWithContext([]byte(nonce), c.context)
			check(t, err)
			r.send(fmt.Sprintf("CONNECT {\"verbose\":false,\"nkey\":%q,\"sig\":%q}\r\nPING\r\n", key, base64.RawURLEncoding.EncodeToString(sig)))
			r.expect(c.want)
			if c.want == "PONG\r\n" { // other lines keep their limit
				r.send("SUB " + strings.Repeat("a", DefaultMaxControlLine) + " 1\r\n")
				r.expect(tooLong)
			}
		})
	}
}
