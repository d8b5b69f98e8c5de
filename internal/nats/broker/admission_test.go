package broker

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/internal/nats/access/secret"
	"petiole/internal/testkit/testwait"
)

// meanwhile is a connection that calls a function from its RemoteAddr method, so that a test can
// act while the server is accepting the connection.
type meanwhile struct {
	*pipe
	once sync.Once
	do   func()
}

func (m *meanwhile) RemoteAddr() net.Addr {
	m.once.Do(m.do)
	return m.pipe.RemoteAddr()
}

// A client that connects during a reload is treated either as if it had connected before the
// reload, or as if it had connected after it.
func TestReloadWhileAClientIsAccepted(t *testing.T) {
	guest := Options{NoAuthUser: "guest", Users: []User{user("guest", "g", nil, []string{"open"})}}
	const violation = "-ERR 'Authorization Violation'\r\n"
	for name, c := range map[string]struct {
		before, after Options
		want          string
	}{
		"a login is needed":    {Options{}, Options{Users: []User{user("a", "a", nil, nil)}}, violation},
		"no login is needed":   {Options{Users: []User{user("a", "a", nil, nil)}}, Options{}, "+OK\r\nPONG\r\n"},
		"a guest is let in":    {Options{}, guest, "-ERR 'Permissions Violation for Subscription to \">\"'\r\nPONG\r\n"},
		"no guest is let in":   {guest, Options{Users: guest.Users}, violation},
		"no more clients fit":  {Options{}, Options{MaxConn: -1}, "-ERR 'maximum connections exceeded'\r\n"},
		"there is a place now": {Options{MaxConn: -1}, Options{}, "+OK\r\nPONG\r\n"},
	} {
		t.Run(name, func(t *testing.T) {
			s := run(t, c.before)
			theirs, ours := net.Pipe()
			defer theirs.Close()
			go s.accept(&meanwhile{pipe: &pipe{ours}, do: func() { check(t, reload(s, c.after)) }}, ConnInProcess)
			_ = theirs.SetDeadline(time.Now().Add(testwait.Patience))
			r := &raw{tb: t, conn: theirs, r: bufio.NewReader(theirs)}
			_, err := r.r.ReadString('\n')
			check(t, err)
			go func() { _, _ = theirs.Write([]byte("SUB > 1\r\nPING\r\n")) }()
			r.expect(c.want)
		})
	}
}

// Clients that are refused because of MaxConn do not count towards that limit, however many there
// are. They neither block a later client nor count as connections in a reload.
func TestRefusedClientsTakeNoPlaces(t *testing.T) {
	opts := Options{MaxConn: 2}
	s := run(t, opts)
	a, b := rawAs(t, s, "a", ""), rawAs(t, s, "b", "")
	const crowd = 2 * maxRefused
	for range crowd {
		// These clients neither read nor leave, so the server keeps waiting for them.
		conn, err := s.InProcessConn()
		check(t, err)
		defer conn.Close()
	}
	if n := s.Stats().Connections; n != 2 {
		t.Errorf("%d clients have places", n)
	}
	check(t, reload(s, opts))
	for _, r := range []*raw{a, b} {
		r.send("PING\r\n")
		r.expect("PONG\r\n")
	}
	_ = a.conn.Close()
	testwait.Until(t, "the client to leave", func() bool { return s.Stats().Connections == 1 })
	rawAs(t, s, "c", "")
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.refused); n > maxRefused {
		t.Errorf("%d of %d refused clients are waited for", n, crowd)
	}
}

// A client that is identified by its certificate may also name a user, who need not exist. A reload
// keeps it connected.
func TestReloadLeavesClientsKnownByCertificate(t *testing.T) {
	ca := newAuthority(t)
	cert := ca.issue(t, x509.Certificate{DNSNames: []string{"dev7"}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
	conf := ca.server(t)
	conf.ClientAuth, conf.ClientCAs = tls.RequireAndVerifyClientCert, ca.pool
	opts := Options{TLS: conf, TLSOptions: TLSOptions{MapUsers: true, First: true}, Users: []User{{Name: "dev7"}, {Name: "dev8"}}}
	s := run(t, opts)
	r := make(map[string]*raw)
	for _, name := range []string{"", "dev7", "dev8", "someone"} {
		conn, err := tls.Dial("tcp", s.Addr().String(), &tls.Config{RootCAs: ca.pool, Certificates: []tls.Certificate{cert}})
		check(t, err)
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(testwait.Patience))
		c := &raw{tb: t, conn: conn, r: bufio.NewReader(conn)}
		_, err = c.r.ReadString('\n')
		check(t, err)
		c.send(fmt.Sprintf("CONNECT {\"verbose\":false,\"user\":%q}\r\nPING\r\n", name))
		c.expect("PONG\r\n")
		r[name] = c
	}
	opts.Users = opts.Users[:1]
	check(t, reload(s, opts))
	for _, c := range r {
		c.send("PING\r\n")
		c.expect("PONG\r\n")
	}
	opts.Users = []User{{Name: "dev8"}}
	check(t, reload(s, opts))
	for _, c := range r {
		c.expectEOF()
	}
}

// The test tries each set of credentials against several server configurations. The expected
// results are recorded from nats-server, as a string with one character per configuration, where
// "+" means that the client is admitted. A reload without changes must keep an admitted client
// connected.
func TestWhichCredentialsCount(t *testing.T) {
	pair, err := nkeys.CreateUser(nkeys.AlgEd25519)
	check(t, err)
	known, err := pair.PublicKey()
	check(t, err)
	const unknown = "UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4"
	user, guest := User{Name: "u", Password: "p"}, User{Name: "g"}
	configs := []Options{
		{AuthToken: "t"},
		{Users: []User{user}},
		{Users: []User{user, guest}, NoAuthUser: "g"},
		{Users: []User{user, guest, {NKey: known}}, NoAuthUser: "g"},
		{Users: []User{user, {NKey: known}}, NoAuthUser: known},
	}
	for _, c := range []struct{ says, want string }{
		{``, "--+++"},
		{`"user":"u"`, "-----"},
		{`"pass":"p"`, "-----"},
		{`"user":"u","pass":"p"`, "-++++"},
		{`"user":"u","pass":"bad"`, "-----"},
		{`"auth_token":"t"`, "+----"},
		{`"auth_token":"bad"`, "-----"},
		{`"user":"u","auth_token":"t"`, "+----"},
		{`"user":"x","pass":"y","auth_token":"t"`, "+----"},
		{`"user":"u","pass":"p","auth_token":"bad"`, "-++++"},
		{`"nkey":"NK"`, "--+--"},
		{`"nkey":"NK","user":"u","pass":"p"`, "-++--"},
		{`"nkey":"NK","auth_token":"t"`, "+----"},
		{`"nkey":"KNOWN"`, "--+-+"},
		{`"user":"g"`, "--++-"},
		{`"user":"g","pass":"h"`, "-----"},
		{`"jwt":"x"`, "--+++"},
		{`"jwt":"x","user":"u","pass":"p"`, "-++++"},
	} {
		got := ""
		for _, opts := range configs {
			s := run(t, opts)
			r := rawDial(t, s)
			doc := strings.NewReplacer("NK", unknown, "KNOWN", known).Replace(c.says)
			r.send("CONNECT " + strings.Replace("{"+doc+`,"verbose":false}`, "{,", "{", 1) + "\r\nPING\r\n")
			line, err := r.r.ReadString('\n')
			check(t, err)
			if line != "PONG\r\n" {
				got += "-"
				continue
			}
			check(t, reload(s, opts))
			r.send("PING\r\n")
			r.expect("PONG\r\n")
			got += "+"
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", c.says, got, c.want)
		}
	}
}

// A malformed bcrypt hash is refused at the start and in a reload, and the error does not show it.
func TestMalformedHashesAreRefused(t *testing.T) {
	const broken = "$2a$11$..."
	s := run(t, Options{})
	for name, opts := range map[string]Options{
		"password": {Users: []User{{Name: "line", Password: broken}}},
		"token":    {AuthToken: broken},
	} {
		_, err := New(opts)
		again := reload(s, opts)
		if !errors.Is(err, secret.ErrHash) || !errors.Is(again, secret.ErrHash) || strings.Contains(err.Error(), broken) {
			t.Errorf("%s: %v; reload: %v", name, err, again)
		}
	}
}
