package nsc

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"petiole/test/faults/rig"
	"petiole/test/interop/programs"
)

var (
	nscFlag    = flag.String("nsc", "", "nsc binary (default: built from test/peer)")
	serverFlag = flag.String("nats-server", "", "nats-server binary (default: built from test/peer)")
	edgeFlag   = flag.String("edge", "", "edge binary (default: built from this repository)")
	baseFlag   = flag.Bool("baseline-only", false, "run against nats-server only")
)

// patience is the timeout for events that the test expects.
const patience = time.Minute

// TestOperator manages accounts with nsc while their users are connected. nats-server and the edge
// must behave alike, except for the noted differences.
func TestOperator(t *testing.T) {
	bin := t.TempDir()
	tool := *nscFlag
	if tool == "" {
		var err error
		if tool, err = rig.Peer(t.Context(), "nsc"); err != nil {
			t.Fatal(err)
		}
	}
	p := programs.Programs{Edge: *edgeFlag, NatsServer: *serverFlag}
	if err := p.Missing(t.Context(), bin); err != nil {
		t.Fatal(err)
	}
	t.Run("nats-server", func(t *testing.T) {
		t.Parallel()
		manage(t, tool, p.NatsServer, false)
	})
	if !*baseFlag {
		t.Run("edge", func(t *testing.T) {
			t.Parallel()
			manage(t, tool, p.Edge, true)
		})
	}
}

// manage performs an operator's typical tasks with nsc against the server program. Unlike
// nats-server, Petiole accepts a removed account again when its unchanged JWT is pushed.
func manage(t *testing.T, tool, program string, isPetiole bool) {
	s := newSite(t, tool, program)
	s.nsc("add", "operator", "--alg", "ed25519", "--generate-signing-key", "--sys", "--name", "OP")
	s.nsc("edit", "operator", "--require-signing-keys", "--account-jwt-server-url", s.url)
	s.nsc("add", "account", "APP")
	s.nsc("edit", "account", "APP", "--sk", "generate", "--js-disk-storage", "100M", "--js-streams", "5", "--js-consumer", "10")
	s.nsc("add", "user", "--account", "APP", "al")
	s.nsc("add", "user", "--account", "APP", "bea")
	s.start()

	if _, err := s.login("al"); err == nil {
		t.Fatal("al logs in before his account is pushed")
	}
	s.nsc("push", "-A")
	s.nsc("pull", "-A", "--overwrite-newer")
	al, bea := s.connect("al"), s.connect("bea")
	js, err := al.JetStream()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := js.AddStream(&nats.StreamConfig{Name: "ORDERS", Subjects: []string{"orders"}, MaxBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	if _, err := js.Publish("orders", []byte("one")); err != nil {
		t.Fatal(err)
	}

	s.nsc("revocations", "add-user", "--account", "APP", "--name", "al")
	s.nsc("push", "-a", "APP")
	al.ends("his revocation")
	if _, err := s.login("al"); err == nil {
		t.Error("al logs in after his revocation")
	}
	bea.lives("al's revocation")

	s.nsc("edit", "account", "APP", "--sk", "generate", "--rm-sk", s.signingKey())
	s.nsc("add", "user", "--account", "APP", "cid")
	s.nsc("push", "-a", "APP")
	bea.ends("the removal of the key that signed her")
	cid := s.connect("cid")

	brief := s.connectOpts("one who expires", s.expiring(3*time.Second))
	brief.ends("his expiry")
	cid.lives("another's expiry")

	s.nsc("push", "--account-removal", "APP")
	cid.ends("the removal of his account")
	if _, err := s.login("cid"); err == nil {
		t.Error("cid logs in after his account was removed")
	}
	if !isPetiole {
		if out, err := runTool(t.Context(), tool, s.dir, "push", "-a", "APP"); err == nil {
			t.Errorf("the unchanged JWT of a removed account is accepted: %s", out)
		}
		s.nsc("edit", "account", "APP", "--description", "back")
	}
	s.nsc("push", "-a", "APP")
	if _, err := s.login("cid"); err != nil {
		t.Errorf("cid after his account was pushed again: %v", err)
	}
	s.restart()
	if isPetiole { // nats-server also sends its record of the removal, which nsc cannot read
		s.nsc("pull", "-A", "--overwrite-newer")
	}
	cid = s.connect("cid")
	if js, err = cid.JetStream(); err != nil {
		t.Fatal(err)
	}
	if m, err := js.GetLastMsg("ORDERS", "orders"); err != nil || string(m.Data) != "one" {
		t.Errorf("the stream after all that: %v", err)
	}
	s.nsc("delete", "account", "APP", "--force")
	s.nsc("push", "--prune")
	cid.ends("the pruning of his account")
}

// site is a server together with the nsc data for its operator and accounts. All their files are in
// dir.
type site struct {
	t             *testing.T
	dir           string
	tool, program string
	port          int
	url           string
	server        *rig.Process
}

func newSite(t *testing.T, tool, program string) *site {
	port, err := rig.FreePort()
	if err != nil {
		t.Fatal(err)
	}
	s := &site{t: t, dir: t.TempDir(), tool: tool, program: program, port: port, url: "nats://" + rig.Addr(port)}
	t.Cleanup(func() {
		if s.server != nil {
			s.server.Kill()
			if t.Failed() {
				t.Log(s.server.Log(8000))
			}
		}
	})
	return s
}

// nsc runs the tool and returns what it prints.
func (s *site) nsc(args ...string) string {
	s.t.Helper()
	out, err := runTool(s.t.Context(), s.tool, s.dir, args...)
	if err != nil {
		s.t.Fatal(err)
	}
	return out
}

// start runs the server with nsc's generated configuration, changed to use the test's directory and
// to allow deleting accounts.
func (s *site) start() {
	s.t.Helper()
	file := filepath.Join(s.dir, "resolver.conf")
	s.nsc("generate", "config", "--nats-resolver", "--sys-account", "SYS", "--config-file", file)
	text, err := os.ReadFile(file)
	if err != nil {
		s.t.Fatal(err)
	}
	conf := fmt.Sprintf("listen: %q\nserver_name: site\njetstream { store_dir: %q }\n", rig.Addr(s.port), filepath.Join(s.dir, "js")) +
		strings.NewReplacer("'./jwt'", fmt.Sprintf("%q", filepath.Join(s.dir, "jwt")), "allow_delete: false", "allow_delete: true").Replace(string(text))
	if err := os.WriteFile(filepath.Join(s.dir, "server.conf"), []byte(conf), 0o600); err != nil {
		s.t.Fatal(err)
	}
	s.run()
}

func (s *site) run() {
	s.t.Helper()
	var err error
	s.server, err = rig.Start(filepath.Base(s.program), filepath.Join(s.dir, "log"), s.program, "-c", filepath.Join(s.dir, "server.conf"))
	if err != nil {
		s.t.Fatal(err)
	}
	sys := nats.UserCredentials(filepath.Join(s.dir, "keys", "creds", "OP", "SYS", "sys.creds"))
	for end := time.Now().Add(patience); ; time.Sleep(10 * time.Millisecond) {
		nc, err := nats.Connect(s.url, sys)
		if err == nil {
			nc.Close()
			return
		}
		if !s.server.Alive() || time.Now().After(end) {
			s.t.Fatalf("%s does not serve: %v", s.program, err)
		}
	}
}

func (s *site) restart() {
	s.t.Helper()
	if err := s.server.Stop(patience); err != nil {
		s.t.Fatal(err)
	}
	s.run()
}

// signingKey returns the only signing key of the account APP.
func (s *site) signingKey() string {
	s.t.Helper()
	var doc struct {
		Nats struct {
			Keys []string `json:"signing_keys"`
		}
	}
	if err := json.Unmarshal([]byte(s.nsc("describe", "account", "APP", "--json")), &doc); err != nil || len(doc.Nats.Keys) != 1 {
		s.t.Fatalf("keys %q, %v", doc.Nats.Keys, err)
	}
	return doc.Nats.Keys[0]
}

// expiring creates a user of the account APP whose JWT is valid for d. It does not use nsc, which
// cannot issue a JWT for less than a minute.
func (s *site) expiring(d time.Duration) nats.Option {
	s.t.Helper()
	key := s.signingKey()
	seed, err := os.ReadFile(filepath.Join(s.dir, "keys", "keys", key[:1], key[1:3], key+".nk"))
	if err != nil {
		s.t.Fatal(err)
	}
	signer, err := nkeys.FromSeed(seed)
	if err != nil {
		s.t.Fatal(err)
	}
	user, err := nkeys.CreateUser(nkeys.AlgEd25519)
	if err != nil {
		s.t.Fatal(err)
	}
	pub, err := user.PublicKey()
	if err != nil {
		s.t.Fatal(err)
	}
	claims := jwt.NewUserClaims(pub)
	claims.Name = "brief"
	claims.IssuerAccount = strings.TrimSpace(strings.Trim(s.nsc("describe", "account", "APP", "--field", "sub"), "\"\n"))
	claims.Expires = time.Now().Add(d).Unix()
	text, err := claims.Encode(signer)
	if err != nil {
		s.t.Fatal(err)
	}
	return nats.UserJWT(func() (string, error) { return text, nil }, user.Sign)
}

// client is a connection that does not reconnect.
type client struct {
	*nats.Conn
	t     *testing.T
	who   string
	ended chan struct{}
}

func (s *site) login(user string, opts ...nats.Option) (*client, error) {
	if len(opts) == 0 {
		opts = append(opts, nats.UserCredentials(filepath.Join(s.dir, "keys", "creds", "OP", "APP", user+".creds")))
	}
	c := &client{t: s.t, who: user, ended: make(chan struct{})}
	var err error
	c.Conn, err = nats.Connect(s.url, append(opts, nats.NoReconnect(), nats.Timeout(patience), nats.ClosedHandler(func(*nats.Conn) { close(c.ended) }))...)
	if err == nil {
		s.t.Cleanup(c.Close)
	} else if !errors.Is(err, nats.ErrAuthorization) {
		s.t.Errorf("%s: %v", user, err)
	}
	return c, err
}

func (s *site) connect(user string) *client {
	s.t.Helper()
	return s.connectOpts(user)
}

func (s *site) connectOpts(user string, opts ...nats.Option) *client {
	s.t.Helper()
	c, err := s.login(user, opts...)
	if err != nil {
		s.t.Fatalf("%s: %v", user, err)
	}
	return c
}

// ends waits until the connection has ended.
func (c *client) ends(after string) {
	c.t.Helper()
	select {
	case <-c.ended:
	case <-time.After(patience):
		c.t.Fatalf("%s is still connected after %s", c.who, after)
	}
}

// lives fails the test unless the connection works.
func (c *client) lives(after string) {
	c.t.Helper()
	if err := c.FlushTimeout(patience); err != nil {
		c.t.Errorf("%s after %s: %v", c.who, after, err)
	}
}
