package monitor_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"petiole/internal/nats/access/resolver"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/optest"
	"petiole/internal/testkit/testwait"
	"petiole/node/ops/monitor"
)

// actor is a key pair that signs JWTs.
type actor struct {
	nkeys.KeyPair
	key string
}

func newActor(t *testing.T, kind nkeys.PrefixByte) actor {
	t.Helper()
	pair, key := optest.Pair(t, kind)
	return actor{pair, key}
}

func (a actor) sign(t *testing.T, c jwt.Claims) string {
	t.Helper()
	text, err := c.Encode(a)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// operator is a monitor.Operator with one account in use. It records the updates.
type operator struct {
	signer  string
	used    string
	mu      sync.Mutex
	updated []string
}

func (o *operator) Signs(key string) bool      { return key == o.signer }
func (o *operator) Serves(account string) bool { return account == o.used }

func (o *operator) Current(string) (string, time.Time, bool) { return "", time.Time{}, false }

func (o *operator) Check(c *jwt.AccountClaims) error {
	if c.Issuer != o.signer {
		return errors.New("operator requires issuer to be a signing key")
	}
	return nil
}

func (o *operator) Update(account string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.updated = append(o.updated, account)
	return nil
}

// Requests about JWTs are answered with nats-server's documents, for each kind of resolver.
func TestClaimsRequests(t *testing.T) {
	for _, kind := range []string{"full", "cache", "memory"} {
		t.Run(kind, func(t *testing.T) {
			op, signer, stranger := newActor(t, nkeys.PrefixByteOperator), newActor(t, nkeys.PrefixByteOperator), newActor(t, nkeys.PrefixByteOperator)
			sys, app, other := newActor(t, nkeys.PrefixByteAccount), newActor(t, nkeys.PrefixByteAccount), newActor(t, nkeys.PrefixByteAccount)
			account := func(a actor, change func(*jwt.AccountClaims)) *jwt.AccountClaims {
				c := jwt.NewAccountClaims(a.key)
				if change != nil {
					change(c)
				}
				return c
			}
			deputy := newActor(t, nkeys.PrefixByteAccount) // signs the users of the system account
			sysJWT, appJWT := signer.sign(t, account(sys, func(c *jwt.AccountClaims) { c.SigningKeys.Add(deputy.key) })), signer.sign(t, account(app, nil))
			named := strings.NewReplacer(sysJWT, "<SYS>", appJWT, "<APP>", op.key, "OP", signer.key, "SIGNER", stranger.key, "STRANGER", sys.key, "SYS", app.key, "APP", other.key, "OTHER")
			deletion := func(by actor, subject string, accounts any) string {
				c := jwt.NewGenericClaims(subject)
				if accounts != nil {
					c.Data["accounts"] = accounts
				}
				return by.sign(t, c)
			}

			own := &operator{signer: signer.key, used: sys.key}
			var nc *nats.Conn
			if *oracle != "" {
				conf := jwt.NewOperatorClaims(op.key)
				conf.SigningKeys.Add(signer.key)
				conf.StrictSigningKeyUsage = true
				nc = claimsOracle(t, kind, op.sign(t, conf), sys.key, sysJWT, deputy)
			} else {
				nc = claimsServer(t, kind, own, sys.key, sysJWT)
			}
			r := record(t, "claims-"+kind)
			ask := func(what, subj, data string) {
				t.Helper()
				m, err := nc.Request("$SYS."+subj, []byte(data), testwait.Patience)
				text := "no responders"
				if err == nil {
					text = named.Replace(string(m.Data))
				} else if !errors.Is(err, nats.ErrNoResponders) {
					t.Fatalf("%s: %v", what, err)
				}
				r.expect(what, text, func(doc map[string]any) {
					if list, ok := doc["data"].([]any); ok { // the order depends on the directory
						slices.SortFunc(list, func(a, b any) int { return strings.Compare(a.(string), b.(string)) })
					}
				})
			}
			const update = "REQ.CLAIMS.UPDATE"
			ask("push", update, appJWT)
			ask("push to the account", "REQ.ACCOUNT."+app.key+".CLAIMS.UPDATE", appJWT)
			ask("push to the account as older tools do", "ACCOUNT."+app.key+".CLAIMS.UPDATE", appJWT)
			ask("push to another account", "REQ.ACCOUNT."+other.key+".CLAIMS.UPDATE", appJWT)
			ask("push the system account", update, sysJWT)
			ask("push what the operator itself has signed", update, op.sign(t, account(app, nil)))
			ask("push something", update, "something")
			ask("push something to the account", "REQ.ACCOUNT."+app.key+".CLAIMS.UPDATE", "something")
			ask("push an operator", update, signer.sign(t, jwt.NewOperatorClaims(signer.key)))
			ask("push what is not valid", update, signer.sign(t, account(sys, func(c *jwt.AccountClaims) {
				c.Imports.Add(&jwt.Import{Subject: "a b", Account: other.key, Type: jwt.Stream})
			})))
			ask("push an expired one", update, signer.sign(t, account(other, func(c *jwt.AccountClaims) { c.Expires = 1 })))
			ask("list", "REQ.CLAIMS.LIST", "")
			ask("look up", "REQ.ACCOUNT."+app.key+".CLAIMS.LOOKUP", "")
			ask("look up an unknown one", "REQ.ACCOUNT."+newActor(t, nkeys.PrefixByteAccount).key+".CLAIMS.LOOKUP", "")
			r.expect("pack", strings.Join(pack(t, nc, named), " "))
			const remove = "REQ.CLAIMS.DELETE"
			ask("delete nothing", remove, "")
			ask("delete what another has signed", remove, deletion(op, signer.key, []string{app.key}))
			ask("delete as a stranger", remove, deletion(stranger, stranger.key, []string{app.key}))
			ask("delete without accounts", remove, deletion(signer, signer.key, nil))
			ask("delete what is no account", remove, deletion(signer, signer.key, []string{op.key}))
			ask("delete the system account", remove, deletion(signer, signer.key, []string{sys.key}))
			ask("delete", remove, deletion(signer, signer.key, []string{app.key, other.key}))
			ask("look up a deleted one", "REQ.ACCOUNT."+app.key+".CLAIMS.LOOKUP", "")
			ask("list what is left", "REQ.CLAIMS.LIST", "")

			own.mu.Lock()
			defer own.mu.Unlock()
			if got, want := named.Replace(strings.Join(own.updated, " ")), map[string]string{
				"full": "APP APP APP SYS OTHER APP OTHER", "cache": "SYS APP OTHER",
			}[kind]; *oracle == "" && got != want {
				t.Errorf("updated: %s; want %s", got, want)
			}
		})
	}
}

// pack asks for all JWTs.
func pack(t *testing.T, nc *nats.Conn, named *strings.Replacer) (all []string) {
	t.Helper()
	inbox := nats.NewInbox()
	sub, err := nc.SubscribeSync(inbox)
	if err == nil {
		err = nc.PublishRequest("$SYS.REQ.CLAIMS.PACK", inbox, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	for {
		m, err := sub.NextMsg(testwait.Patience)
		if errors.Is(err, nats.ErrNoResponders) {
			return []string{"no responders"}
		}
		if err != nil {
			t.Fatal(err)
		}
		if len(m.Data) == 0 {
			slices.Sort(all)
			return all
		}
		all = append(all, named.Replace(string(m.Data)))
	}
}

// claimsServer runs a broker with a monitor, and returns a client connection that is logged in to
// the system account.
func claimsServer(t *testing.T, kind string, op monitor.Operator, sys, sysJWT string) *nats.Conn {
	log := slog.New(slog.DiscardHandler)
	b, err := broker.New(broker.Options{
		Host: "127.0.0.1", Port: -1, AuthTimeout: testwait.Patience, Log: log, SystemAccount: sys, ServerName: "main",
		Accounts: []broker.AccountOptions{{Name: sys}},
		Users:    []broker.User{{Name: "sys", Password: "p", Account: sys}},
	})
	if err != nil {
		t.Fatal(err)
	}
	claims := &monitor.Claims{Operator: op, Cache: kind == "cache"}
	if kind != "memory" {
		deletion := resolver.KeepDeleted
		if claims.Cache {
			deletion = resolver.Erase
		}
		if claims.Dir, err = resolver.OpenDir(t.TempDir(), resolver.DirOptions{Deletion: deletion}); err != nil {
			t.Fatal(err)
		}
		if _, err := claims.Dir.Save(sysJWT); err != nil {
			t.Fatal(err)
		}
		claims.Save = claims.Dir.Save
	}
	m, err := monitor.Start(monitor.Options{Broker: b, Claims: claims, Account: sys, Log: log})
	if err != nil {
		t.Fatal(err)
	}
	if err := b.Start(); err != nil {
		t.Fatal(err)
	}
	nc, err := nats.Connect(b.ClientURL(), nats.UserInfo("sys", "p"), nats.Timeout(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		nc.Close()
		m.Close()
		if err := b.Shutdown(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return nc
}

// claimsOracle runs a real nats-server, and returns a client connection that is logged in to the
// system account.
func claimsOracle(t *testing.T, kind, op, sys, sysJWT string, deputy actor) *nats.Conn {
	dir := t.TempDir()
	resolver := "MEMORY"
	if kind != "memory" {
		resolver = fmt.Sprintf("{ type: %s, dir: %q, timeout: 100ms, allow_delete: %v }", kind, filepath.Join(dir, "jwt"), kind == "full")
	}
	conf := filepath.Join(dir, "server.conf")
	if err := os.WriteFile(conf, fmt.Appendf(nil, "listen: \"127.0.0.1:-1\"\nserver_name: main\nports_file_dir: %q\noperator: %s\nsystem_account: %s\nresolver: %s\nresolver_preload { %s: %s }\n",
		dir, op, sys, resolver, sys, sysJWT), 0o600); err != nil {
		t.Fatal(err)
	}
	s := &server{t: t, dir: dir}
	s.startOracle(conf)
	t.Cleanup(s.stop)
	user := newActor(t, nkeys.PrefixByteUser)
	claims := jwt.NewUserClaims(user.key)
	claims.IssuerAccount = sys
	text := deputy.sign(t, claims)
	nc, err := nats.Connect(s.url, nats.UserJWT(func() (string, error) { return text, nil }, user.Sign), nats.Timeout(10*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	return nc
}
