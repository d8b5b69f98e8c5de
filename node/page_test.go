//go:build !windows

package node

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nkeys"
	"golang.org/x/crypto/bcrypt"

	"petiole/internal/config"
	"petiole/internal/testkit/optest"
	"petiole/node/ops/page"
)

// signedWith returns the credentials that the web page sends when a user logs in with a credentials
// file.
func signedWith(t *testing.T, pair nkeys.KeyPair, jwt string) *page.Credentials {
	t.Helper()
	sig, err := pair.Sign([]byte("nonce"))
	if err != nil {
		t.Fatal(err)
	}
	key, err := pair.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	return &page.Credentials{NKey: key, JWT: jwt, Nonce: "nonce", Signature: base64.RawURLEncoding.EncodeToString(sig)}
}

func TestOnlookers(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("p"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	pair, key := optest.Pair(t, nkeys.PrefixByteUser)
	other, _ := optest.Pair(t, nkeys.PrefixByteUser)
	user := func(name, password string) *page.Credentials {
		return &page.Credentials{User: name, Password: password}
	}
	const wrong = "credentials are missing or wrong"
	type try struct {
		c    *page.Credentials
		want string // part of the expected error; empty if the user is admitted
	}
	for name, tc := range map[string]struct {
		conf  string
		ways  page.Ways
		tries []try
	}{
		"nobody": {"", page.Ways{}, []try{{user("ada", "p"), wrong}, {&page.Credentials{Token: "t"}, wrong}, {&page.Credentials{}, wrong}}},
		"one": {fmt.Sprintf("authorization { user: ada, password: %q }", hash), page.Ways{Password: true}, []try{
			{user("ada", "p"), ""}, {user("ada", "q"), wrong}, {user("eve", "p"), wrong}, {user("", "p"), wrong}, {user("ada", string(hash)), wrong},
		}},
		"token": {"authorization { token: t }", page.Ways{Token: true}, []try{
			{&page.Credentials{Token: "t"}, ""}, {&page.Credentials{Token: "u"}, wrong}, {user("ada", "t"), wrong},
		}},
		"till": {`authorization { users: [{ user: till, password: p, permissions: { subscribe: "till.>" } }] }`, page.Ways{}, []try{
			{user("till", "p"), "subscribe to everything"}, {user("till", "q"), wrong},
		}},
		"denied": {`authorization { users: [
			{ user: all, password: p, permissions: { subscribe: { deny: ["*", "*.>"] } } }
			{ user: some, password: p, permissions: { subscribe: { allow: ">", deny: "pay.>" } } }
			{ user: events, password: p, permissions: { subscribe: { deny: "$SYS.*.*.STATSZ" } } }
			{ user: group, password: p, permissions: { subscribe: { deny: ["> workers", "$SYS.REQ.USER.AUTH"] } } }
		] }`, page.Ways{Password: true}, []try{
			{user("all", "p"), "is denied"}, {user("events", "p"), "is denied"}, {user("some", "p"), ""}, {user("group", "p"), ""},
		}},
		"nkey": {fmt.Sprintf("authorization { users: [{ nkey: %s }] }", key), page.Ways{File: true}, []try{
			{signedWith(t, pair, ""), ""}, {signedWith(t, other, ""), wrong}, {&page.Credentials{NKey: key, Signature: "x", Nonce: "nonce"}, wrong},
		}},
		"anybody": {"authorization { users: [{ user: any, password: p }, { user: ada, password: p }] }, no_auth_user: any", page.Ways{Password: true}, []try{
			{user("any", "p"), wrong}, {&page.Credentials{NKey: key, Signature: "x"}, wrong}, {user("ada", "p"), ""},
		}},
		"accounts": {"accounts { SYS { users: [{ user: ada, password: p }] }, APP { users: [{ user: app, password: p }] } }, system_account: SYS", page.Ways{Password: true}, []try{
			{user("ada", "p"), ""}, {user("app", "p"), "users of the system account"}, {user("app", "q"), wrong},
		}},
		"no system": {"accounts { APP { users: [{ user: app, password: p }] } }", page.Ways{}, []try{{user("app", "p"), "name one with system_account"}}},
	} {
		t.Run(name, func(t *testing.T) {
			n, load, _ := startNode(t, head+tc.conf)
			o := pageAuthorizer{n: n}
			if got := o.Ways(); got != tc.ways {
				t.Errorf("ways %+v, want %+v", got, tc.ways)
			}
			var visitors []*page.Visitor
			for _, try := range tc.tries {
				v, err := o.Admit(t.Context(), try.c)
				if (err == nil) != (try.want == "") || err != nil && !strings.Contains(err.Error(), try.want) {
					t.Errorf("%+v: %v, want %q", try.c, err, try.want)
				}
				if err == nil {
					visitors = append(visitors, v)
					if !v.Recheck(t.Context()) {
						t.Errorf("%s is not let in again", v.Name)
					}
				}
			}
			cfg, err := load(head + "authorization { user: new, password: p }")
			if err != nil {
				t.Fatal(err)
			}
			if _, err := n.Reload(cfg); err != nil {
				t.Fatal(err)
			}
			for _, v := range visitors {
				if v.Recheck(t.Context()) {
					t.Errorf("%s is let in after the configuration has lost it", v.Name)
				}
			}
		})
	}
}

// In operator mode, users of the system account log in with their credentials files.
func TestOnlookersOfOperator(t *testing.T) {
	op := optest.NewOperator(t)
	sys, app := op.Account("SYS"), op.Account("APP")
	admin, clerk := sys.User("admin"), app.User("clerk")
	n, _, _ := startNode(t, fmt.Sprintf(`listen: "127.0.0.1:-1", operator: %s, system_account: %s, resolver: MEMORY, resolver_preload { %s: %s, %s: %s }`,
		op.JWT, sys.Key, sys.Key, sys.JWT, app.Key, app.JWT))
	o := pageAuthorizer{n: n}
	if v, err := o.Admit(t.Context(), signedWith(t, admin.Pair, admin.JWT)); err != nil || v.Name != "admin" || !v.Recheck(t.Context()) {
		t.Errorf("%+v, %v", v, err)
	}
	var refusal page.RefusalError
	if _, err := o.Admit(t.Context(), signedWith(t, clerk.Pair, clerk.JWT)); !errors.As(err, &refusal) {
		t.Errorf("a user of another account: %v", err)
	}
	if _, err := o.Admit(t.Context(), signedWith(t, clerk.Pair, admin.JWT)); err == nil || errors.As(err, &refusal) {
		t.Errorf("with another's key: %v", err)
	}
}

// An auth callout service also decides about logins to the page.
func TestOnlookersByCallout(t *testing.T) {
	d := newAuthService(t)
	n, _, _ := startNode(t, d.conf(""))
	d.serve(n)
	asked := d.asked.Load()
	_, err := pageAuthorizer{n: n}.Admit(t.Context(), &page.Credentials{User: "APP.al", Password: "secret", IP: "127.0.0.1"})
	var refusal page.RefusalError
	if !errors.As(err, &refusal) || d.asked.Load() != asked+1 {
		t.Errorf("a user whom the service places into another account: %v", err)
	}
}

// The page of a server without a link describes that server.
func TestPageAlone(t *testing.T) {
	n, _, _ := startNode(t, head+"server_name: solo, http: -1, jetstream { store_dir: "+fmt.Sprintf("%q", t.TempDir())+" }")
	w := httptest.NewRecorder()
	r := httptest.NewRequest(http.MethodGet, "/fleet.json", nil)
	r.Host = "localhost:8222"
	n.page(n.Config()).ServeHTTP(w, r)
	for _, want := range []string{`"alone":true`, `"name":"solo"`, `"well":true`, `"edges":[]`} {
		if !strings.Contains(w.Body.String(), want) {
			t.Errorf("no %s in %s", want, w.Body)
		}
	}
}

func TestRates(t *testing.T) {
	var r rates
	at := time.Now()
	for _, s := range []struct {
		after time.Duration
		last  uint64
		want  float64
	}{{0, 100, 0}, {time.Second, 150, 0}, {5 * time.Second, 600, 100}, {6 * time.Second, 900, 100}, {15 * time.Second, 600, 0}} {
		if got := r.of("S", s.last, at.Add(s.after)); got != s.want {
			t.Errorf("after %v: %v, want %v", s.after, got, s.want)
		}
	}
}

// The node has no broker, so a login that is passed on to it panics.
func TestStaffPasswordsReachNoCallout(t *testing.T) {
	cfg, n := config.Default(), &Node{}
	cfg.Auth.Callout, cfg.Edges = &config.Callout{}, &config.Edges{Staff: []config.StaffLogin{{User: "anna", Password: "p"}}}
	n.conf.Store(cfg)
	for _, c := range []page.Credentials{{User: "anna", Password: "px"}, {User: "Anna", Password: "p"}, {User: "ann", Password: "p", Staff: true}} {
		if _, err := (pageAuthorizer{n: n}).Admit(t.Context(), &c); err == nil {
			t.Errorf("%+v is admitted", c)
		}
	}
}
