package broker

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"
	"golang.org/x/crypto/bcrypt"

	"petiole/internal/testkit/testwait"
)

func TestAuth(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("hashed"), bcrypt.MinCost)
	check(t, err)
	kp, err := nkeys.CreateUser(nkeys.AlgEd25519)
	check(t, err)
	pub, err := kp.PublicKey()
	check(t, err)
	other, err := nkeys.CreateUser(nkeys.AlgEd25519)
	check(t, err)
	s := run(t, Options{
		AuthToken: "tok", AuthTimeout: time.Minute,
		Users: []User{{Name: "ada", Password: "pw"}, {Name: "bob", Password: string(hash)}, {NKey: pub}},
	})
	sign := func(kp nkeys.KeyPair) nats.SignatureHandler {
		return func(n []byte) ([]byte, error) { return kp.Sign(n) }
	}
	for name, tc := range map[string]struct {
		opt nats.Option
		ok  bool
	}{
		"password":       {nats.UserInfo("ada", "pw"), true},
		"bcrypt":         {nats.UserInfo("bob", "hashed"), true},
		"token":          {nats.Token("tok"), true},
		"nkey":           {nats.Nkey(pub, sign(kp)), true},
		"nothing":        {nats.Name("x"), false},
		"wrong password": {nats.UserInfo("ada", "pw2"), false},
		"wrong bcrypt":   {nats.UserInfo("bob", "pw"), false},
		"hash itself":    {nats.UserInfo("bob", string(hash)), false},
		"unknown user":   {nats.UserInfo("eve", ""), false},
		"wrong token":    {nats.Token("tok2"), false},
		"wrong key":      {nats.Nkey(pub, sign(other)), false},
	} {
		t.Run(name, func(t *testing.T) {
			nc, err := nats.Connect(s.ClientURL(), tc.opt, nats.Timeout(testwait.Patience))
			if tc.ok {
				check(t, err)
				check(t, nc.Flush())
				nc.Close()
			} else if !errors.Is(err, nats.ErrAuthorization) {
				t.Errorf("error %v", err)
			}
		})
	}
	r := rawDial(t, s)
	if !strings.Contains(r.info, `"auth_required":true`) || !strings.Contains(r.info, `"nonce":"`) {
		t.Errorf("INFO %s", r.info)
	}
	r.send("PUB a 1\r\nx\r\n")
	r.expect("-ERR 'Authorization Violation'\r\n")
	r.expectEOF()
	if s.Stats().AuthErrors != 8 {
		t.Errorf("%d authentication errors, want 8", s.Stats().AuthErrors)
	}

	open := run(t, Options{Users: []User{{Name: "ada", Password: "pw"}, {Name: "guest"}}, NoAuthUser: "guest"})
	r = rawDial(t, open)
	r.send("SUB > 1\r\n") // without CONNECT, the client is logged in as the no_auth_user
	r.expect("+OK\r\n")
	testwait.Until(t, "guest by default", func() bool { c := open.Conns(); return len(c) == 1 && c[0].User == "guest" })
	r.send(`CONNECT {"user":"ada","pass":"pw","verbose":false}` + "\r\nPING\r\n")
	r.expect("PONG\r\n")
	testwait.Until(t, "ada", func() bool { c := open.Conns(); return len(c) == 1 && c[0].User == "ada" })
	_ = r.conn.Close()
	testwait.Until(t, "gone", func() bool { return len(open.Conns()) == 0 })
	dial(t, open)
	testwait.Until(t, "guest", func() bool { c := open.Conns(); return len(c) == 1 && c[0].User == "guest" })
}

func TestDefaultAuthTimeout(t *testing.T) {
	for want, opts := range map[time.Duration]Options{
		2 * time.Second:  {},
		3 * time.Second:  {TLS: &tls.Config{}},
		11 * time.Second: {TLS: &tls.Config{}, TLSOptions: TLSOptions{Timeout: 10 * time.Second}},
		time.Second:      {TLS: &tls.Config{}, AuthTimeout: time.Second},
	} {
		set, err := newSettings(opts)
		check(t, err)
		if set.AuthTimeout != want {
			t.Errorf("%s, want %s", set.AuthTimeout, want)
		}
	}
}

func TestAuthTimeout(t *testing.T) {
	s := run(t, Options{AuthToken: "t", AuthTimeout: 20 * time.Millisecond})
	r := rawDial(t, s)
	r.expect("-ERR 'Authentication Timeout'\r\n")
	r.expectEOF()
}

func TestTLS(t *testing.T) {
	ca := newAuthority(t)
	pool := ca.pool
	s := run(t, Options{TLS: ca.server(t)})
	a, b := dial(t, s, nats.Secure(&tls.Config{RootCAs: pool})), dial(t, s, nats.Secure(&tls.Config{RootCAs: pool}))
	sub := subscribe(t, a, "t")
	data := bytes.Repeat([]byte("x"), 300<<10)
	for range 20 {
		check(t, b.Publish("t", data))
	}
	check(t, b.Publish("t", []byte("last")))
	check(t, b.Flush())
	for range 20 {
		if m := next(t, sub); !bytes.Equal(m.Data, data) {
			t.Fatal("payload changed")
		}
	}
	if m := next(t, sub); string(m.Data) != "last" {
		t.Errorf("got %q", m.Data)
	}
	r := rawDial(t, s)
	if !strings.Contains(r.info, `"tls_required":true`) {
		t.Errorf("INFO %s", r.info)
	}
	r.send(quiet + "PING\r\n")
	if rest, _ := io.ReadAll(r.r); bytes.Contains(rest, []byte("PONG")) {
		t.Error("plain text served although TLS is required")
	}
}
