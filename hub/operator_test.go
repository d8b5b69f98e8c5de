package hub

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"petiole/internal/config"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/enginetest"
	"petiole/internal/testkit/optest"
	"petiole/internal/testkit/testwait"
	"petiole/node"
	"petiole/node/uplink"
	"petiole/storage/metadb"
	"petiole/sync/auth"
	"petiole/sync/export"
	"petiole/sync/link"
	"petiole/sync/transfer"
)

// configure returns a configuration with JetStream and the given extra text.
func configure(t *testing.T, p node.Program, text string) *config.Config {
	t.Helper()
	name := filepath.Join(t.TempDir(), p.Program.String())
	if err := os.WriteFile(name+".conf", fmt.Appendf(nil, "listen: \"127.0.0.1:-1\"\njetstream { store_dir: %q }\n%s", name, text), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, err := config.Load(name+".conf", p.Program)
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

// startProgram runs a program with the configuration from configure until the test ends.
func startProgram(t *testing.T, p node.Program, text string) *node.Node {
	t.Helper()
	n, err := node.Start(p, configure(t, p, text), slog.New(slog.DiscardHandler))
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
	hub := startProgram(t, Program(), fmt.Sprintf(`operator: %s, system_account: %s, resolver: MEMORY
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

// An edge of the hub's configuration has no JWT of its own, but its account has one.
func TestExpiredAccountAdmitsNoEdge(t *testing.T) {
	op := optest.NewOperator(t)
	streams := func(c *jwt.AccountClaims) { c.Limits.JetStreamLimits.DiskStorage, c.Limits.Streams = -1, -1 }
	acc, sys := op.Account("APP", streams), op.Account("SYS")
	hub := startProgram(t, Program(), fmt.Sprintf(`operator: %s, system_account: %s, resolver { type: full, dir: %q }
		resolver_preload { %[2]s: %[4]s, %s: %s }
		edges { listen: "127.0.0.1:-1", users: [ { user: plant, password: p, account: %[5]s, streams: "*" } ] }`,
		op.JWT, sys.Key, t.TempDir(), sys.JWT, acc.Key, acc.JWT))
	at := hub.Status().Edges
	edge := startProgram(t, uplink.Edge(), fmt.Sprintf(`hub { urls: "quic://%s", user: plant, password: p, tls { pinned: %q } }`, at.Addr, at.Fingerprint))
	testwait.Until(t, "the link", func() bool { return len(hub.Status().Edges.Edges) == 1 })

	admin, err := nats.Connect(hub.Broker.ClientURL(), nats.UserCredentials(sys.User("admin").Creds()), nats.Timeout(testwait.Patience))
	must(t, err)
	defer admin.Close()
	expired := acc.Edit(func(c *jwt.AccountClaims) { c.Expires = 1 })
	_, err = admin.Request("$SYS.REQ.CLAIMS.UPDATE", []byte(expired), testwait.Patience)
	must(t, err)
	testwait.Until(t, "the refusal", func() bool { return strings.Contains(edge.Status().Hub.LastError, "of the hub has expired") })
}

func TestLinkNeedsNoClientOfItsAccount(t *testing.T) {
	op := optest.NewOperator(t)
	acc, sys := op.Account("APP", func(c *jwt.AccountClaims) { c.Limits.JetStreamLimits.DiskStorage, c.Limits.Streams = -1, -1 }), op.Account("SYS")
	edge := startProgram(t, uplink.Edge(), fmt.Sprintf(`operator: %s, system_account: %s, resolver: MEMORY, resolver_preload { %[2]s: %s, %s: %s }
		link { account: %[4]s }`, op.JWT, sys.Key, sys.JWT, acc.Key, acc.JWT))
	if !edge.Engine.Serves(acc.Key) {
		t.Error("the link's account is not loaded")
	}
}

// At its upgrade, a managed edge in operator mode lists the push consumers of the link's account.
func TestUnrecordedConsumersOfAnOperator(t *testing.T) {
	op := optest.NewOperator(t)
	acc, sys := op.Account("APP", func(c *jwt.AccountClaims) {
		c.Limits.JetStreamLimits = jwt.JetStreamLimits{DiskStorage: -1, Streams: -1, Consumer: -1}
	}), op.Account("SYS")
	const bucket, key = "live-consumers", "unrecorded"
	hub := startProgram(t, Program(), `edges { listen: "127.0.0.1:-1" }`)
	cfg := configure(t, uplink.Edge(), fmt.Sprintf(`operator: %s, system_account: %s, resolver: MEMORY, resolver_preload { %[2]s: %s, %s: %s }
		hub { urls: "quic://%[6]s", user: u, password: p }, link { account: %[4]s, manage: true }`, op.JWT, sys.Key, sys.JWT, acc.Key, acc.JWT, hub.Status().Edges.Addr))
	before, err := node.Start(uplink.Edge(), cfg, slog.New(slog.DiscardHandler))
	must(t, err)
	nc, err := nats.Connect(before.Broker.ClientURL(), nats.UserCredentials(acc.User("till").Creds()), nats.Timeout(testwait.Patience))
	must(t, err)
	js, err := nc.JetStream(nats.MaxWait(testwait.Patience))
	must(t, err)
	_, err = js.AddStream(&nats.StreamConfig{Name: "J"})
	must(t, err)
	_, err = js.AddConsumer("J", &nats.ConsumerConfig{Durable: "OLD", DeliverSubject: "alarm.old"})
	must(t, err)
	nc.Close()
	must(t, before.Engine.Meta().Put(bucket, metadb.KV{Key: key})) // an earlier release has stored no list
	must(t, before.Stop())

	after, err := node.Start(uplink.Edge(), cfg, slog.New(slog.DiscardHandler))
	must(t, err)
	defer after.Stop()
	if list, err := after.Engine.Meta().Get(bucket, key); err != nil || !strings.Contains(string(list), `"OLD"`) {
		t.Errorf("the list is %s, %v", list, err)
	}
}

// An edge that logs in as an operator's user exports to streams of the user's account. Whenever the
// login stops being valid, the edge reports why, keeps its messages, and reconnects once it is
// valid again.
func TestEdgeOfAnOperator(t *testing.T) {
	signer, signerKey := optest.Pair(t, nkeys.PrefixByteOperator)
	op := optest.NewOperator(t, func(c *jwt.OperatorClaims) { c.SigningKeys.Add(signerKey) })
	streams := func(c *jwt.AccountClaims) {
		c.Limits.JetStreamLimits = jwt.JetStreamLimits{MemoryStorage: -1, DiskStorage: -1, Streams: -1, Consumer: -1}
	}
	acc, sys := op.Account("APP", streams), op.Account("SYS")
	user := acc.User("press", func(c *jwt.UserClaims) { c.Permissions.Pub.Allow.Add("$JS.API.STREAM.CREATE.PLANT") })

	deletion := jwt.NewGenericClaims(signerKey)
	deletion.Data["accounts"] = []string{acc.Key}
	deletionJWT, err := deletion.Encode(signer)
	must(t, err)

	hub := startProgram(t, Program(), fmt.Sprintf(`operator: %s, system_account: %s, resolver { type: full, dir: %q, allow_delete: true }
		resolver_preload { %[2]s: %[4]s }, edges { listen: "127.0.0.1:-1" }`, op.JWT, sys.Key, t.TempDir(), sys.JWT))
	admin, err := nats.Connect(hub.Broker.ClientURL(), nats.UserCredentials(sys.User("admin").Creds()), nats.Timeout(testwait.Patience))
	must(t, err)
	defer admin.Close()
	claims := func(verb, token string) {
		t.Helper()
		if m, err := admin.Request("$SYS.REQ.CLAIMS."+verb, []byte(token), testwait.Patience); err != nil || strings.Contains(string(m.Data), `"error"`) {
			t.Errorf("%s: %v, %v", verb, m, err)
		}
	}
	claims("UPDATE", acc.JWT)

	// The edge is wired by hand, because no configuration shortens its back-off after a refusal.
	at := hub.Status().Edges
	store := t.TempDir()
	b, js := enginetest.Start(t, jetstream.Options{Dir: store})
	states := export.Meta(js.Meta())
	device, err := auth.LoadDevice(store, states, nil)
	if err != nil {
		t.Fatal(err)
	}
	edge, err := link.NewEdge(link.EdgeOptions{
		Device: device, Sources: export.Engine(js), States: states,
		Config: link.EdgeConfig{
			URLs: []string{"quic://" + at.Addr}, Auth: auth.Login{Credentials: user.Creds()}, TLS: auth.ClientTLS{Pinned: at.Fingerprint},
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
		s, ok := hub.Engine.StreamOf(acc.Key, "PLANT")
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
			func() { claims("UPDATE", acc.Edit(func(c *jwt.AccountClaims) { c.Revoke(user.Key) })) },
			func() { claims("UPDATE", acc.Edit(func(c *jwt.AccountClaims) { c.ClearRevocation(user.Key) })) },
			"has revoked these credentials",
		},
		{
			"without JetStream",
			func() {
				claims("UPDATE", acc.Edit(func(c *jwt.AccountClaims) { c.Limits.JetStreamLimits = jwt.JetStreamLimits{} }))
			},
			func() { claims("UPDATE", acc.Edit(streams)) },
			"has no JetStream",
		},
		{
			"deleted",
			func() { claims("DELETE", deletionJWT) },
			func() { claims("UPDATE", acc.JWT) },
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
			if took := time.Since(began); effort.Idle() && took > 5*time.Second {
				t.Errorf("the link has ended after %v", took)
			}
			b.Account().Publish("READINGS", "", nil, nil)
			sent++
			if s, ok := hub.Engine.StreamOf(acc.Key, "PLANT"); !ok || s.DurableState().Last != sent-1 {
				t.Error("the hub's stream is not as it was")
			}
			c.back()
			testwait.Until(t, "what has waited", arrived)
		})
	}
}
