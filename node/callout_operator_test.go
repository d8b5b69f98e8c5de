//go:build !windows

package node

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"petiole/internal/testkit/optest"
	"petiole/internal/testkit/testwait"
)

// An operator's account can delegate authentication to a callout service, which may place clients
// in other accounts.
func TestCalloutOfOperator(t *testing.T) {
	op := optest.NewOperator(t)
	sys, app, closed := op.Account("SYS"), op.Account("APP"), op.Account("CLOSED")
	d := newAuthService(t)
	var err error
	if d.box, err = nkeys.CreateCurveKeys(nkeys.AlgX25519); err != nil {
		t.Fatal(err)
	}
	xkey, err := d.box.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	auth := op.Account("AUTH")
	service, sentinel := auth.User("doorman"), auth.User("sentinel", func(c *jwt.UserClaims) {
		c.BearerToken = true
		c.Sub.Deny.Add(">")
		c.Pub.Deny.Add(">")
	})
	auth.Edit(func(c *jwt.AccountClaims) {
		c.Authorization = jwt.ExternalAuthorization{AuthUsers: jwt.StringList{service.Key}, AllowedAccounts: jwt.StringList{app.Key}, XKey: xkey}
	})
	d.key = auth.Pair
	d.signers = map[string]nkeys.KeyPair{"AUTH": auth.Pair, "APP": app.Pair, "CLOSED": closed.Pair, "STRANGER": op.Account("STRANGER").Pair}
	conf := fmt.Sprintf(`listen: "127.0.0.1:-1", operator: %s, system_account: %s, resolver: MEMORY, authorization { timeout: "1h" }
		resolver_preload { %s: %s, %s: %s, %s: %s, %s: %s }`,
		op.JWT, sys.Key, sys.Key, sys.JWT, app.Key, app.JWT, closed.Key, closed.JWT, auth.Key, auth.JWT)
	n, _, log := startNode(t, conf)
	come := func(user string, as *optest.User, opts ...nats.Option) (*nats.Conn, error) {
		return login(n, user, append(opts, nats.UserCredentials(as.Creds()))...)
	}
	if _, err := come("APP.early", sentinel); !errors.Is(err, nats.ErrAuthorization) || !strings.Contains(log.String(), "no authorization service listens") {
		t.Errorf("without a service: %v\n%s", err, log)
	}
	d.serve(n, nats.UserCredentials(service.Creds()))

	for _, tc := range []struct{ user, account, why string }{
		{"APP.al", app.Key, ""},
		{"AUTH.al", auth.Key, ""},
		{"CLOSED.al", "", "not among the allowed_accounts"},
		{"STRANGER.al", "", "not among the allowed_accounts"},
	} {
		nc, err := come(tc.user, sentinel)
		if tc.why != "" {
			if !errors.Is(err, nats.ErrAuthorization) || !strings.Contains(log.String(), tc.why) {
				t.Errorf("%s: %v, want the log to say %q:\n%s", tc.user, err, tc.why, log)
			}
			continue
		}
		if err != nil {
			t.Errorf("%s: %v", tc.user, err)
			continue
		}
		conns := n.Broker.Conns()
		if c := conns[len(conns)-1]; c.Account != tc.account || c.User != tc.user || c.Admission.JWT != "" {
			t.Errorf("%s is %+v", tc.user, c)
		}
		nc.Close()
	}

	// A client that cannot prove that it owns its JWT is refused before the auth callout service is
	// called.
	asked := d.asked.Load()
	thief := auth.User("al")
	proof := nats.UserJWT(func() (string, error) { return thief.JWT, nil }, sentinel.Pair.Sign)
	if _, err := login(n, "APP.al", proof); !errors.Is(err, nats.ErrAuthorization) || d.asked.Load() != asked {
		t.Errorf("with the key of somebody else: %v", err)
	}

	// Pushing a new JWT of the account changes its users' permissions, without another call to the
	// auth callout service.
	errs := make(chan error, 1000)
	nc, err := come("APP.al", sentinel, nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { errs <- err }))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	asked = d.asked.Load()
	admin, err := nats.Connect(n.Broker.ClientURL(), nats.UserCredentials(sys.User("admin").Creds()), nats.Timeout(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	push := app.Edit(func(c *jwt.AccountClaims) { c.DefaultPermissions.Pub.Allow.Add("b.>") })
	if _, err := admin.Request("$SYS.REQ.ACCOUNT."+app.Key+".CLAIMS.UPDATE", []byte(push), time.Minute); err != nil {
		t.Fatal(err)
	}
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
}
