//go:build !windows

package node

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/optest"
)

// An account's streams are still there and usable after its JWT has expired and been renewed.
func TestStreamsOutliveAccountExpiry(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	op := optest.NewOperator(t)
	sys := op.Account("SYS")
	app := op.Account("APP", func(c *jwt.AccountClaims) { c.Limits.DiskStorage, c.Limits.Streams = 1<<20, 1 })
	n, _, _ := startNode(t, fmt.Sprintf(`listen: "127.0.0.1:-1", operator: %s, system_account: %s
		jetstream { store_dir: %q }, resolver: MEMORY, resolver_preload { %s: %s, %s: %s }`,
		op.JWT, sys.Key, t.TempDir(), sys.Key, sys.JWT, app.Key, app.JWT))
	login := func(u *optest.User) (*nats.Conn, nats.JetStreamContext) {
		nc, err := nats.Connect(n.Broker.ClientURL(), nats.UserCredentials(u.Creds()), nats.Timeout(time.Minute),
			nats.NoReconnect(), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
		check(err)
		t.Cleanup(nc.Close)
		js, err := nc.JetStream(nats.MaxWait(time.Minute))
		check(err)
		return nc, js
	}
	admin, _ := login(sys.User("admin"))
	expireAt := func(unix int64) bool {
		token := app.Edit(func(c *jwt.AccountClaims) { c.Expires = unix })
		m, err := admin.Request("$SYS.REQ.ACCOUNT."+app.Key+".CLAIMS.UPDATE", []byte(token), time.Minute)
		check(err)
		return !strings.Contains(string(m.Data), `"error"`)
	}
	user := app.User("al")
	nc, js := login(user)
	closed := nc.StatusChanged(nats.CLOSED)
	_, err := js.AddStream(&nats.StreamConfig{Name: "S"})
	check(err)
	_, err = js.Publish("S", nil)
	check(err)

	// Retry with a longer lifetime if the JWT expires before the server has accepted it.
	for life := int64(1); !expireAt(time.Now().Unix() + life); life++ {
		if life == 10 {
			t.Fatal("the server refuses an account that will expire")
		}
	}
	select {
	case <-closed:
	case <-time.After(time.Minute):
		t.Fatal("the expired account's client stays connected")
	}
	if !expireAt(0) {
		t.Fatal("the server refuses the renewal")
	}
	_, js = login(user)
	if ack, err := js.Publish("S", nil); err != nil || ack.Sequence != 2 {
		t.Errorf("after the renewal: %+v, %v, want sequence 2", ack, err)
	}
}
