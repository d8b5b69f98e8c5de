package hub

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"

	"petiole/hub/ingest"
	"petiole/internal/access/operator"
	"petiole/internal/access/operator/optest"
	"petiole/internal/access/resolver"
	"petiole/internal/app"
	"petiole/internal/broker"
	"petiole/internal/config"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/testwait"
	"petiole/leaf/uplink"
	"petiole/sync/auth"
	"petiole/sync/export"
	"petiole/sync/link"
	"petiole/sync/transfer"
)

// pushed holds the accounts that an operator has pushed to a hub.
type pushed struct {
	t     *testing.T
	trust *operator.Trust
	hub   *broker.Server
	js    *jetstream.Engine

	mu   sync.Mutex
	accs map[string]*operator.Account
}

// admit authenticates a login. It is used as [broker.Options.Admit].
func (p *pushed) admit(_ context.Context, l *broker.Login) (*broker.Admission, error) {
	u, key, err := operator.ReadUser(l.JWT)
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	a := p.accs[key]
	p.mu.Unlock()
	if a == nil {
		return nil, fmt.Errorf("account %s: %w", key, resolver.ErrUnknown)
	}
	return a.Admit(l, u, time.Now())
}

// push updates an account from its JWT. An empty JWT deletes the account.
func (p *pushed) push(key, jwt string) {
	p.t.Helper()
	var a *operator.Account
	if jwt != "" {
		var err error
		if a, err = p.trust.Account(jwt); err != nil {
			p.t.Fatal(err)
		}
	}
	p.mu.Lock()
	p.accs[key] = a
	p.mu.Unlock()
	if a != nil {
		p.js.SetAccount(key, a.JetStream)
	} else {
		p.js.SetAccount(key, nil)
	}
	p.hub.Reconsider(key)
}

// startProgram runs a program with JetStream and the given extra configuration until the test ends.
func startProgram(t *testing.T, p app.Program, text string) *app.Node {
	t.Helper()
	name := filepath.Join(t.TempDir(), p.Program.String())
	if err := os.WriteFile(name+".conf", fmt.Appendf(nil, "listen: \"127.0.0.1:-1\"\njetstream { store_dir: %q }\n%s", name, text), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, err := config.Load(name+".conf", p.Program)
	if err != nil {
		t.Fatal(err)
	}
	n, err := app.Start(p, cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Stop(); err != nil {
			t.Error(err)
		}
	})
	return n
}

// In operator mode the hub admits two kinds of edges: those with a user's credentials, and those
// with a login from the hub's configuration that names one of the operator's accounts.
func TestHubOfAnOperator(t *testing.T) {
	op := optest.NewOperator(t)
	streams := func(c *jwt.AccountClaims) { c.Limits.JetStreamLimits.DiskStorage, c.Limits.Streams = -1, -1 }
	one, two, sys := op.Account("ONE", streams), op.Account("TWO", streams), op.Account("SYS")
	hub := startProgram(t, Program(Options{}), fmt.Sprintf(`operator: %s, system_account: %s, resolver: MEMORY
		resolver_preload { %s: %s, %s: %s, %s: %s }
		edges { listen: "127.0.0.1:-1", users: [ { user: plant, password: p, account: %s, streams: "*" } ] }`,
		op.JWT, sys.Key, sys.Key, sys.JWT, one.Key, one.JWT, two.Key, two.JWT, two.Key))
	at := hub.Status().Edges
	for account, login := range map[string]string{
		one.Key: fmt.Sprintf("credentials: %q", one.User("press").Creds()),
		two.Key: "user: plant, password: p",
	} {
		edge := startProgram(t, uplink.Edge(), fmt.Sprintf(
			"hub { urls: \"quic://%s\", %s, tls { pinned: %q } }\nexports: S", at.Addr, login, at.Fingerprint))
		if _, err := edge.Engine.EnsureStream(api.StreamConfig{Name: "S", Subjects: []string{"s"}}); err != nil {
			t.Fatal(err)
		}
		edge.Broker.Account().Publish("s", "", nil, []byte(account))
		testwait.Until(t, "the message", func() bool {
			s, ok := hub.Engine.StreamOf(account, "S")
			return ok && s.DurableState().Msgs == 1
		})
	}
}

// An edge that logs in as an operator's user exports to streams of the user's account. Whenever the
// login stops being valid, the edge reports why, keeps its messages, and reconnects once it is
// valid again.
func TestEdgeOfAnOperator(t *testing.T) {
	op := optest.NewOperator(t)
	claims, err := jwt.DecodeOperatorClaims(op.JWT)
	if err != nil {
		t.Fatal(err)
	}
	streams := func(c *jwt.AccountClaims) {
		c.Limits.JetStreamLimits = jwt.JetStreamLimits{MemoryStorage: -1, DiskStorage: -1, Streams: -1, Consumer: -1}
	}
	acc := op.Account("APP", streams)
	user := acc.User("press", func(c *jwt.UserClaims) { c.Permissions.Pub.Allow.Add("$JS.API.STREAM.CREATE.PLANT") })

	dir := t.TempDir()
	p := &pushed{t: t, trust: operator.NewTrust([]*jwt.OperatorClaims{claims}, nil), accs: map[string]*operator.Account{}}
	if p.hub, err = broker.New(broker.Options{Host: "127.0.0.1", Port: -1, JetStream: true, Admit: p.admit}); err != nil {
		t.Fatal(err)
	}
	defer p.hub.Shutdown(context.Background())
	store := filepath.Join(dir, "hub")
	if p.js, err = jetstream.Open(jetstream.Options{Account: p.hub.Account(), Dir: store}); err != nil {
		t.Fatal(err)
	}
	defer p.js.Close()
	l, err := link.NewHub(link.HubOptions{
		Config: link.HubConfig{Listen: "127.0.0.1:0", Name: "hub", TLS: auth.ServerTLS{Dir: store}},
		Sink:   ingest.New(ingest.Options{Engine: p.js}),
		Login:  edgeLogin(p.hub), Admit: admitEdge(p.js, func(string) {}),
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := l.Start(); err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	defer watchLogins(p.hub, l)()
	p.push(acc.Key, acc.JWT)

	b, err := broker.New(broker.Options{NoListen: true})
	if err != nil {
		t.Fatal(err)
	}
	store = filepath.Join(dir, "edge")
	js, err := jetstream.Open(jetstream.Options{Account: b.Account(), Dir: store})
	if err != nil {
		t.Fatal(err)
	}
	defer js.Close()
	states := export.Meta(js.Meta())
	device, err := auth.LoadDevice(store, states, nil)
	if err != nil {
		t.Fatal(err)
	}
	edge, err := link.NewEdge(link.EdgeOptions{
		Device: device, Sources: export.Engine(js), States: states,
		Config: link.EdgeConfig{
			URLs: []string{"quic://" + l.Addr().String()}, Auth: auth.Login{Credentials: user.Creds()}, TLS: auth.ClientTLS{Pinned: l.Fingerprint()},
			Exports: []transfer.Export{{Stream: "READINGS", To: "PLANT"}, {Stream: "SALES"}},
			Timing:  link.Timing{RetryMin: 100 * time.Millisecond, RetryMax: time.Second},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	edge.Start()
	defer edge.Close()
	for _, name := range []string{"READINGS", "SALES"} {
		if _, err := js.EnsureStream(api.StreamConfig{Name: name, Subjects: []string{name}}); err != nil {
			t.Fatal(err)
		}
		b.Account().Publish(name, "", nil, nil)
	}
	sent := uint64(1)
	arrived := func() bool {
		s, ok := p.js.StreamOf(acc.Key, "PLANT")
		return ok && s.DurableState().Last == sent
	}
	testwait.Until(t, "the first message", arrived)
	testwait.Until(t, "what is not permitted to be told", func() bool {
		return strings.Contains(edge.Status().Exports[1].LastError, "let the user publish to $JS.API.STREAM.CREATE.SALES")
	})
	for _, c := range []struct {
		name      string
		end, back func()
		want      string
	}{
		{
			"revoked",
			func() { p.push(acc.Key, acc.Edit(func(c *jwt.AccountClaims) { c.Revoke(user.Key) })) },
			func() { p.push(acc.Key, acc.Edit(func(c *jwt.AccountClaims) { c.ClearRevocation(user.Key) })) },
			"has revoked these credentials",
		},
		{
			"without JetStream",
			func() {
				p.push(acc.Key, acc.Edit(func(c *jwt.AccountClaims) { c.Limits.JetStreamLimits = jwt.JetStreamLimits{} }))
			},
			func() { p.push(acc.Key, acc.Edit(streams)) },
			"has no JetStream",
		},
		{
			"deleted",
			func() { p.push(acc.Key, "") },
			func() { p.push(acc.Key, acc.JWT) },
			"it was deleted, or has not been pushed yet",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			began := time.Now()
			c.end()
			testwait.Until(t, "the link to end", func() bool {
				h := edge.Status()
				return !h.Connected && strings.Contains(h.LastError, c.want)
			})
			if took := time.Since(began); took > 5*time.Second {
				t.Errorf("the link has ended after %v", took)
			}
			b.Account().Publish("READINGS", "", nil, nil)
			sent++
			if s, ok := p.js.StreamOf(acc.Key, "PLANT"); !ok || s.DurableState().Last != sent-1 {
				t.Error("the hub's stream is not as it was")
			}
			c.back()
			testwait.Until(t, "what has waited", arrived)
		})
	}
}
