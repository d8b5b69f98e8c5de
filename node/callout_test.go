//go:build !windows

package node

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"
	"github.com/nats-io/nkeys"

	"petiole/internal/nats/access/callout"
	"petiole/internal/testkit/testwait"
)

// authService is an auth callout service. It admits a client to the account named by the prefix of
// its user name, as in "APP.al".
type authService struct {
	t      *testing.T
	key    nkeys.KeyPair // signs the responses
	issuer string
	box    nkeys.KeyPair // the service's encryption key; nil: nothing is encrypted
	asked  atomic.Int64
	// signers holds the keys that sign users in operator mode, by user name prefix. It is nil
	// without an operator.
	signers map[string]nkeys.KeyPair
	// decide may modify the user's claims, or return a reason to refuse the login. It may be nil.
	decide func(said *jwt.AuthorizationRequestClaims, user *jwt.UserClaims) (no string)
	// answer sends the response. If it is nil, the response is sent once, immediately.
	answer func(r micro.Request, said *jwt.AuthorizationRequestClaims, text []byte)
}

func newAuthService(t *testing.T) *authService {
	t.Helper()
	key, err := nkeys.CreateAccount(nkeys.AlgEd25519)
	if err != nil {
		t.Fatal(err)
	}
	issuer, err := key.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	return &authService{t: t, key: key, issuer: issuer}
}

// serve connects the service to the node and starts handling requests.
func (d *authService) serve(n *Node, opts ...nats.Option) *nats.Conn {
	d.t.Helper()
	nc, err := nats.Connect(n.Broker.ClientURL(), append([]nats.Option{nats.UserInfo("doorman", "p"), nats.Timeout(testwait.Patience)}, opts...)...)
	if err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(nc.Close)
	svc, err := micro.AddService(nc, micro.Config{Name: "doorman", Version: "1.0.0"})
	if err != nil {
		d.t.Fatal(err)
	}
	if err := svc.AddEndpoint("auth", micro.HandlerFunc(d.handle), micro.WithEndpointSubject("$SYS.REQ.USER.AUTH")); err != nil {
		d.t.Fatal(err)
	}
	if err := nc.Flush(); err != nil {
		d.t.Fatal(err)
	}
	return nc
}

func (d *authService) handle(r micro.Request) {
	d.asked.Add(1)
	text := r.Data()
	var server string
	if d.box != nil {
		server = r.Headers().Get("Nats-Server-Xkey")
		var err error
		if text, err = d.box.Open(text, server); err != nil {
			d.t.Errorf("the request can not be opened: %v", err)
			return
		}
	}
	said, err := jwt.DecodeAuthorizationRequestClaims(string(text))
	if err != nil {
		d.t.Errorf("the request can not be read: %v", err)
		return
	}
	account, _, _ := strings.Cut(said.ConnectOptions.Username, ".")
	user := jwt.NewUserClaims(said.UserNkey)
	signer := d.key
	if user.Audience = account; d.signers != nil {
		signer, user.Audience = d.signers[account], ""
	}
	no := ""
	if d.decide != nil {
		no = d.decide(said, user)
	}
	answer := jwt.NewAuthorizationResponseClaims(said.UserNkey)
	answer.Audience, answer.Error = said.Server.ID, no
	if no == "" {
		if answer.Jwt, err = user.Encode(signer); err != nil {
			d.t.Error(err)
		}
	}
	signed, err := answer.Encode(d.key)
	if err != nil {
		d.t.Error(err)
	}
	out := []byte(signed)
	if d.box != nil {
		if out, err = d.box.Seal(out, server); err != nil {
			d.t.Error(err)
		}
	}
	if d.answer != nil {
		d.answer(r, said, out)
		return
	}
	_ = r.Respond(out)
}

// conf returns a configuration that delegates logins to the auth callout service. The login timeout
// is an hour, so a test fails if a login ends only by that timeout.
func (d *authService) conf(rest string) string {
	return `
listen: "127.0.0.1:-1"
accounts {
  AUTH { users: [ { user: doorman, password: p } ] }
  APP { users: [ { user: al, password: p } ], default_permissions { publish: "a.>" } }
  BIG { limits { max_connections: 1 } }
}
authorization { timeout: "1h", auth_callout { issuer: ` + d.issuer + `, account: AUTH, auth_users: [ doorman ] ` + rest + ` } }
`
}

func login(n *Node, user string, opts ...nats.Option) (*nats.Conn, error) {
	return nats.Connect(n.Broker.ClientURL(), append([]nats.Option{nats.UserInfo(user, "secret"), nats.NoReconnect(), nats.Timeout(time.Minute)}, opts...)...)
}

func TestCallout(t *testing.T) {
	d := newAuthService(t)
	d.decide = func(said *jwt.AuthorizationRequestClaims, user *jwt.UserClaims) string {
		switch _, name, _ := strings.Cut(said.ConnectOptions.Username, "."); name {
		case "bad":
			return "the till is closed"
		case "named":
			user.Name = "Al of " + said.ConnectOptions.Password
			user.Pub.Allow.Add("b.>")
			user.Subs = 1
		}
		return ""
	}
	n, _, log := startNode(t, d.conf(""))

	if _, err := login(n, "APP.early"); !errors.Is(err, nats.ErrAuthorization) {
		t.Errorf("without a service: %v", err)
	}
	if !strings.Contains(log.String(), "no authorization service listens on $SYS.REQ.USER.AUTH") {
		t.Errorf("the log does not say that there is no service:\n%s", log)
	}
	d.serve(n)
	if _, err := login(n, "APP.bad"); !errors.Is(err, nats.ErrAuthorization) {
		t.Errorf("whom the service refuses: %v", err)
	}
	if !strings.Contains(log.String(), "the authorization service says: the till is closed") {
		t.Errorf("the log does not say why:\n%s", log)
	}
	if _, err := login(n, "NOWHERE.x"); !errors.Is(err, nats.ErrAuthorization) || !strings.Contains(log.String(), `into account \"NOWHERE\"`) {
		t.Errorf("an account that does not exist: %v\n%s", err, log)
	}

	denied := make(chan error, 10)
	nc, err := login(n, "APP.named", nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { denied <- err }))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	if conns := n.Broker.Conns(); conns[len(conns)-1].User != "Al of secret" || conns[len(conns)-1].Account != "APP" {
		t.Errorf("%+v", conns[len(conns)-1])
	}
	_ = nc.Publish("a.x", nil)
	if err := next(t, denied); !strings.Contains(err.Error(), `Publish to "a.x"`) {
		t.Error(err)
	}
	for range 2 {
		if _, err := nc.SubscribeSync("b.x"); err != nil {
			t.Fatal(err)
		}
	}
	if err := next(t, denied); !strings.Contains(err.Error(), "maximum subscriptions exceeded") {
		t.Error(err)
	}

	// A user without permissions gets the account's default permissions.
	plain, err := login(n, "APP.plain", nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { denied <- err }))
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Close()
	_ = plain.Publish("b.x", nil)
	if err := next(t, denied); !strings.Contains(err.Error(), `Publish to "b.x"`) {
		t.Error(err)
	}

	// The account has reached its connection limit.
	first, err := login(n, "BIG.1")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := login(n, "BIG.2"); err == nil || !strings.Contains(err.Error(), "maximum account active connections exceeded") {
		t.Errorf("an account that is full: %v", err)
	}
	first.Close()

	// The auth callout service also decides the logins of users that are configured in other
	// accounts.
	if _, err := login(n, "al"); !errors.Is(err, nats.ErrAuthorization) {
		t.Errorf("a configured user, with the wrong account: %v", err)
	}
}

// Only the auth callout service receives the clients' credentials, and no client can send a request
// to that service.
func TestCalloutIsPrivate(t *testing.T) {
	d := newAuthService(t)
	n, _, _ := startNode(t, d.conf(""))
	d.serve(n)
	denied := make(chan error, 10)
	spy, err := login(n, "AUTH.spy", nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { denied <- err }))
	if err != nil {
		t.Fatal(err)
	}
	defer spy.Close()
	all, err := spy.SubscribeSync(">")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := spy.SubscribeSync("$SYS.REQ.USER.AUTH"); err != nil {
		t.Fatal(err)
	}
	if err := next(t, denied); !strings.Contains(err.Error(), "Permissions Violation for Subscription") {
		t.Error(err)
	}
	_ = spy.Publish("$SYS.REQ.USER.AUTH", nil)
	if err := next(t, denied); !strings.Contains(err.Error(), "Permissions Violation for Publish") {
		t.Error(err)
	}
	victim, err := login(n, "APP.al")
	if err != nil {
		t.Fatal(err)
	}
	victim.Close()
	if err := spy.Publish("end", nil); err != nil {
		t.Fatal(err)
	}
	for {
		m, err := all.NextMsg(time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		if m.Subject == "end" {
			return
		}
		if m.Subject == "$SYS.REQ.USER.AUTH" {
			t.Errorf("heard %s", m.Data)
		}
	}
}

// A user in the account of the auth callout service cannot collect other users' passwords by
// creating a stream on the callout subject.
func TestStreamsGetNoCallouts(t *testing.T) {
	d := newAuthService(t)
	conf := strings.Replace(d.conf(""), "AUTH {", "AUTH { jetstream: enabled,", 1)
	n, _, _ := startNode(t, conf+fmt.Sprintf("jetstream { store_dir: %q }", t.TempDir()))
	d.serve(n)
	spy, err := login(n, "AUTH.spy")
	if err != nil {
		t.Fatal(err)
	}
	defer spy.Close()
	js, err := spy.JetStream(nats.MaxWait(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	// The stream sends no acknowledgements, so the test waits until a message from the server has
	// been stored.
	if _, err := js.AddStream(&nats.StreamConfig{Name: "S", Subjects: []string{"$SYS.REQ.*.AUTH"}, NoAck: true}); err != nil {
		t.Fatal(err)
	}
	victim, err := login(n, "APP.al")
	if err != nil {
		t.Fatal(err)
	}
	victim.Close()
	n.Broker.Account().Named("AUTH").Publish("$SYS.REQ.END.AUTH", "", nil, nil)
	var first *nats.RawStreamMsg
	testwait.Until(t, "a stored message", func() bool {
		first, err = js.GetMsg("S", 1)
		return err == nil
	})
	if first.Subject != "$SYS.REQ.END.AUTH" {
		t.Errorf("the stream has stored %s", first.Subject)
	}
}

// A subscriber that matches the callout subject but may not receive its requests does not count as
// a service.
func TestCalloutWithoutService(t *testing.T) {
	d := newAuthService(t)
	conf := strings.Replace(d.conf(""), "AUTH {", "AUTH { jetstream: enabled,", 1)
	n, _, log := startNode(t, conf+fmt.Sprintf("jetstream { store_dir: %q }", t.TempDir()))
	service := d.serve(n)
	user, err := login(n, "AUTH.user")
	if err != nil {
		t.Fatal(err)
	}
	defer user.Close()
	service.Close()
	testwait.Until(t, "the service has left", func() bool { return !n.Broker.Account().Named("AUTH").HasInterest("$SYS.REQ.USER.AUTH") })

	_, plain := user.SubscribeSync("$SYS.REQ.>")
	_, grouped := user.QueueSubscribeSync("$SYS.REQ.>", "q")
	_, stream := user.Request("$JS.API.STREAM.CREATE.S", []byte(`{"name":"S","subjects":["$SYS.REQ.*.AUTH"],"no_ack":true}`), testwait.Patience)
	if err := errors.Join(plain, grouped, stream); err != nil {
		t.Fatal(err)
	}
	if _, err := login(n, "APP.al"); !errors.Is(err, nats.ErrAuthorization) {
		t.Errorf("without a service: %v", err)
	}
	if !strings.Contains(log.String(), "no authorization service listens") {
		t.Errorf("the log does not say that there is no service:\n%s", log)
	}
}

// next receives a value from the channel, and fails the test after a timeout.
func next[T any](t *testing.T, from <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-from:
	case <-time.After(time.Minute):
		t.Fatal("waited in vain")
	}
	return v
}

func TestCalloutEncrypted(t *testing.T) {
	d := newAuthService(t)
	var err error
	if d.box, err = nkeys.CreateCurveKeys(nkeys.AlgX25519); err != nil {
		t.Fatal(err)
	}
	xkey, err := d.box.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	n, _, _ := startNode(t, d.conf(", xkey: "+xkey))
	d.serve(n)
	nc, err := login(n, "APP.al")
	if err != nil {
		t.Fatal(err)
	}
	nc.Close()
}

// A user with 1 MB of permissions is admitted.
func TestCalloutSize(t *testing.T) {
	d := newAuthService(t)
	d.decide = func(said *jwt.AuthorizationRequestClaims, user *jwt.UserClaims) string {
		if said.ConnectOptions.Username == "APP.large" {
			for i := range 12000 {
				user.Sub.Allow = append(user.Sub.Allow, fmt.Sprintf("a.subject.for.one.of.many.machines.%d", i))
			}
		}
		return ""
	}
	d.answer = func(r micro.Request, said *jwt.AuthorizationRequestClaims, out []byte) {
		if said.ConnectOptions.Username == "APP.huge" { // the library encodes no such answer
			out = append(out, strings.Repeat("x", callout.MaxAnswer)...)
		}
		_ = r.Respond(out)
	}
	n, _, log := startNode(t, d.conf("")+"max_payload: 8MB\n")
	d.serve(n)
	large, err := login(n, "APP.large")
	if err != nil {
		t.Fatal(err)
	}
	large.Close()
	if _, err := login(n, "APP.huge"); !errors.Is(err, nats.ErrAuthorization) || !strings.Contains(log.String(), "answer") {
		t.Errorf("an answer that is too large: %v\n%s", err, log)
	}
}

// After a configuration reload, the auth callout service is asked again only about clients whose
// earlier authorization no longer applies.
func TestCalloutReload(t *testing.T) {
	d, other := newAuthService(t), newAuthService(t)
	n, load, _ := startNode(t, d.conf(""))
	reload := func(text string) {
		t.Helper()
		cfg, err := load(text)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := n.Reload(cfg); err != nil {
			t.Fatal(err)
		}
	}
	first := d.serve(n)
	errs := make(chan error, 1000)
	nc, err := login(n, "APP.al", nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { errs <- err }))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	asked := d.asked.Load()
	xkey, err := nkeys.CreateCurveKeys(nkeys.AlgX25519)
	if err != nil {
		t.Fatal(err)
	}
	public, err := xkey.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	// Changing the service's encryption key or other users does not affect connected clients.
	reload(d.conf(", allowed_accounts: [ APP ], xkey: " + public))
	reload(strings.Replace(d.conf(""), `publish: "a.>"`, `publish: "c.>"`, 1))
	testwait.Until(t, "the account's new permissions", func() bool {
		_ = nc.Publish("a.x", nil)
		if err := nc.Flush(); err != nil {
			t.Fatal(err)
		}
		return len(errs) > 0
	})
	if n := d.asked.Load(); n != asked {
		t.Errorf("asked %d times more", n-asked)
	}
	// With a new issuer, the authorizations of the old one are no longer valid.
	first.Close()
	testwait.Until(t, "the service to be gone", func() bool { return len(n.Broker.Conns()) == 1 })
	reload(other.conf(""))
	testwait.Until(t, "the client to be gone", func() bool { return errors.Is(next(t, errs), nats.ErrAuthorization) })
}
