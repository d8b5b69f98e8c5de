//go:build !windows

package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/optest"
	"petiole/internal/testkit/testwait"
)

// JetStream works for the accounts of an operator.
func TestOperatorMode(t *testing.T) {
	op := optest.NewOperator(t)
	sys := op.Account("SYS")
	a := op.Account("APP", func(c *jwt.AccountClaims) { c.Limits.DiskStorage, c.Limits.Streams = 1<<20, 1 })
	b := op.Account("NONE")
	store, dir := t.TempDir(), t.TempDir()
	conf := func(kind string) string {
		return fmt.Sprintf(`listen: "127.0.0.1:-1", operator: %s, system_account: %s, jetstream { store_dir: %q }, resolver: %s
			resolver_pinned_accounts: [%s, %s], resolver_preload { %s: %s, %s: %s, %s: %s }`,
			op.JWT, sys.Key, store, kind, a.Key, b.Key, sys.Key, sys.JWT, a.Key, a.JWT, b.Key, b.JWT)
	}
	login := func(t *testing.T, n *Node, u *optest.User) *nats.Conn {
		t.Helper()
		nc, err := nats.Connect(n.Broker.ClientURL(), nats.UserCredentials(u.Creds()), nats.Timeout(time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(nc.Close)
		return nc
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for i, kind := range []string{"MEMORY", fmt.Sprintf("{ type: full, dir: %q, allow_delete: true }", dir)} {
		t.Run(kind, func(t *testing.T) {
			n, load, _ := startNode(t, conf(kind))
			if _, err := nats.Connect(n.Broker.ClientURL(), nats.Timeout(testwait.Patience)); !errors.Is(err, nats.ErrAuthorization) {
				t.Errorf("without a JWT: %v", err)
			}
			if i == 1 && len(n.Engine.Accounts()) != 2 { // the count includes the global account $G, which always has JetStream
				t.Errorf("accounts with JetStream before anybody logs in: %v", n.Engine.Accounts())
			}
			js, err := jetstream.New(login(t, n, a.User("al")), jetstream.WithDefaultTimeout(testwait.Patience))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := js.CreateOrUpdateStream(ctx, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}}); err != nil {
				t.Fatal(err)
			}
			if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "S2"}); err == nil {
				t.Error("more streams than the account may have")
			}
			if ack, err := js.Publish(ctx, "s.x", nil); err != nil || ack.Sequence != uint64(i+1) {
				t.Errorf("%+v, %v", ack, err)
			}
			none, err := jetstream.New(login(t, n, b.User("bo")), jetstream.WithDefaultTimeout(testwait.Patience))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := none.AccountInfo(ctx); !errors.Is(err, jetstream.ErrJetStreamNotEnabledForAccount) {
				t.Errorf("an account without JetStream: %v", err)
			}
			next, err := load(conf(kind) + "\nmax_connections: 100")
			if err != nil {
				t.Fatal(err)
			}
			if _, err := n.Reload(next); err != nil {
				t.Fatal(err)
			}
			if _, err := js.AccountInfo(ctx); err != nil {
				t.Errorf("JetStream after a reload of something else: %v", err)
			}
			// Push as nsc does, through the system account. That account is always allowed, even if
			// the configuration pins a list of accounts.
			admin := login(t, n, sys.User("admin"))
			push := a.Edit(func(c *jwt.AccountClaims) { c.Limits.Streams = 2 })
			m, err := admin.Request("$SYS.REQ.CLAIMS.UPDATE", []byte(push), time.Minute)
			if i == 0 {
				if !errors.Is(err, nats.ErrNoResponders) {
					t.Errorf("a resolver in memory takes what is pushed: %v", err)
				}
				m, err = admin.Request("$SYS.REQ.ACCOUNT."+a.Key+".CLAIMS.UPDATE", []byte(push), time.Minute)
			}
			if err != nil || !strings.Contains(string(m.Data), "200") {
				t.Fatalf("%v, %v", m, err)
			}
			if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "S2"}); err != nil {
				t.Errorf("the account may have another stream: %v", err)
			}
			if err := js.DeleteStream(ctx, "S2"); err != nil {
				t.Error(err)
			}
			expired := a.Edit(func(c *jwt.AccountClaims) { c.Limits.Streams, c.Expires = 1, 1 })
			if m, err := admin.Request("$SYS.REQ.ACCOUNT."+a.Key+".CLAIMS.UPDATE", []byte(expired), time.Minute); err != nil || !strings.Contains(string(m.Data), "jwt updated") {
				t.Errorf("%v, %v", m, err)
			}
			if token, _, _ := n.operator.Current(a.Key); token != expired {
				t.Error("an older JWT stays in force after an expired one")
			}
			a.Edit(func(c *jwt.AccountClaims) { c.Expires = 0 })
		})
	}
}
