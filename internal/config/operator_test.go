package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"
)

// signed returns a key of an operator, and the JWTs of it and of an account.
func signed(t *testing.T, account string, edit func(*jwt.OperatorClaims)) (key, operator, token string) {
	t.Helper()
	pair, err := nkeys.CreateOperator(nkeys.AlgEd25519)
	if err != nil {
		t.Fatal(err)
	}
	key, err = pair.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	o := jwt.NewOperatorClaims(key)
	edit(o)
	if operator, err = o.Encode(pair); err != nil {
		t.Fatal(err)
	}
	if token, err = jwt.NewAccountClaims(account).Encode(pair); err != nil {
		t.Fatal(err)
	}
	return key, operator, token
}

func TestOperator(t *testing.T) {
	account, sys := publicOf(t, nkeys.PrefixByteAccount), publicOf(t, nkeys.PrefixByteAccount)
	key, op, token := signed(t, account, func(o *jwt.OperatorClaims) {})
	_, named, _ := signed(t, account, func(o *jwt.OperatorClaims) {
		o.SystemAccount, o.AccountServerURL = sys, "http://localhost:9090/jwt/v1"
	})
	_, modern, _ := signed(t, account, func(o *jwt.OperatorClaims) { o.AssertServerVersion = "3.0.0" })
	file := filepath.Join(t.TempDir(), "op.jwt")
	if err := os.WriteFile(file, fmt.Appendf(nil, "-----BEGIN NATS OPERATOR JWT-----\n%s\n------END NATS OPERATOR JWT------\n", op), 0o600); err != nil {
		t.Fatal(err)
	}
	const mem = ", resolver: MEMORY"
	for _, tc := range []struct {
		text, wrong string
		right       func(*Config) bool
	}{
		{text: "operator: " + op + mem, right: func(c *Config) bool {
			return c.Operator.Claims[0].Subject == key && c.Operator.Resolver.Kind == ResolverMemory && c.needsLogin()
		}},
		{text: fmt.Sprintf("operators: [ %q, %s ] %s", file, named, mem), right: func(c *Config) bool { return len(c.Operator.Claims) == 2 && c.SystemAccount == sys }},
		{text: "trusted: [ " + key + " ]" + mem, right: func(c *Config) bool { return c.Operator.TrustedKeys[0] == key }},
		{text: "operator: " + named, right: func(c *Config) bool {
			return *c.Operator.Resolver == Resolver{Kind: ResolverURL, URL: "http://localhost:9090/jwt/v1/accounts"}
		}},
		{text: "operator: " + op + ", resolver: URL(https://localhost/jwt/)", right: func(c *Config) bool { return c.Operator.Resolver.URL == "https://localhost/jwt/" }},
		{text: "operator: " + op + `, resolver: URL("https://localhost/jwt/")`, right: func(c *Config) bool { return c.Operator.Resolver.URL == "https://localhost/jwt/" }},
		{text: "operator: " + named + `, resolver { type: full, dir: "./jwt", allow_delete: true, interval: "2m", limit: 1000, timeout: "1.9s" }`, right: func(c *Config) bool {
			return *c.Operator.Resolver == Resolver{Kind: ResolverFull, Dir: "./jwt", AllowDelete: true, Interval: 2 * time.Minute, Limit: 1000, Timeout: 1900 * time.Millisecond}
		}},
		{text: "operator: " + named + `, resolver { type: cache, dir: jwt, ttl: "1h" }`, right: func(c *Config) bool { return c.Operator.Resolver.TTL == time.Hour }},
		{text: "operator: " + op + mem + ", resolver_preload { " + account + ": " + token + " }", right: func(c *Config) bool { return c.Operator.Preload[account] == token }},

		{text: "operator: " + op, wrong: "no resolver is configured for the JWTs of its accounts"},
		{text: "operator: " + token + mem, wrong: "is not the JWT of an operator"},
		{text: "operator: gone.jwt" + mem, wrong: "cannot read gone.jwt"},
		{text: "operator: " + modern + mem, wrong: "asserts version 3.0.0"},
		{text: "resolver: MEMORY", wrong: "needs an operator"},
		{text: "operator: " + op + ", resolver: SOMEWHERE", wrong: "accepted: MEMORY"},
		{text: "operator: " + op + ", resolver: URL(ftp://localhost)", wrong: "accepted: MEMORY"},
		{text: "operator: " + op + ", resolver { type: full, dir: jwt }", wrong: "there is no system account"},
		{text: "operator: " + named + ", resolver { type: full }", wrong: "dir is missing"},
		{text: "operator: " + named + ", resolver { type: cache, dir: jwt, allow_delete: true }", wrong: "are for `type: full`"},
		{text: "operator: " + named + ", resolver { type: full, dir: jwt, ttl: 1h }", wrong: "ttl"},
		{text: "operator: " + op + mem + ", system_account: SYS", wrong: "is not the public key of an account"},
		{text: "operator: " + named + mem + ", system_account: " + account, wrong: "the operator names another one"},
		{text: "operator: " + op + ", trusted_keys: " + key + mem, wrong: "cannot be combined with `operator`"},
		{text: "operator: " + op + mem + ", accounts { A {} }", wrong: "accounts: cannot be combined with an operator"},
		{text: "operator: " + op + mem + ", authorization { user: a, password: b }", wrong: "authorization: cannot be combined with an operator"},
		{text: "operator: " + op + mem + ", authorization { users: [ { user: a, password: b } ] }, no_auth_user: a", wrong: "no_auth_user: cannot be combined with an operator"},
		{text: "operator: " + op + mem + ", resolver_preload { " + sys + ": " + token + " }", wrong: "is the JWT of account " + account},
		{text: "operator: " + op + mem + ", resolver_preload { " + sys + ": x }", wrong: "is not the JWT of an account"},
		{text: "operator: " + op + mem + ", default_sentinel: " + token, wrong: "default_sentinel: bad value"},
	} {
		cfg, err := Load(write(t, "x.conf", tc.text), Edge)
		switch {
		case tc.wrong != "":
			if err == nil || !strings.Contains(err.Error(), tc.wrong) || !strings.Contains(err.Error(), "x.conf") {
				t.Errorf("%s: %v, want %s", tc.text, err, tc.wrong)
			}
		case err != nil:
			t.Errorf("%s: %v", tc.text, err)
		case !tc.right(cfg):
			t.Errorf("%s: %+v", tc.text, cfg.Operator)
		}
	}
}

func TestOperatorWithMLDSAIsRefused(t *testing.T) {
	pair, err := nkeys.CreateOperator(nkeys.AlgMLDSA44)
	if err != nil {
		t.Fatal(err)
	}
	key, _ := pair.PublicKey()
	token, err := jwt.NewOperatorClaims(key).Encode(pair)
	if err != nil {
		t.Fatal(err)
	}
	for name, value := range map[string]string{"operator": token, "trusted_keys": key} {
		_, err := Load(write(t, "x.conf", name+": "+value+", resolver: MEMORY"), Hub)
		if !strings.Contains(fmt.Sprint(err), "nsc add operator --alg ed25519") {
			t.Errorf("%s: %.300v", name, err)
		}
	}
}

// In operator mode, an export or an edge login without an account causes a warning, because the
// global account has no users.
func TestLinkOfAnOperator(t *testing.T) {
	account := publicOf(t, nkeys.PrefixByteAccount)
	_, op, _ := signed(t, account, func(*jwt.OperatorClaims) {})
	for format, program := range map[string]Program{
		"edges { users: [ { user: plant, password: p, streams: S%s } ] }":                        Hub,
		"hub { urls: \"quic://127.0.0.1\", user: a, password: b }, exports: [ { stream: S%s } ]": Edge,
	} {
		for named, warnings := range map[string]int{"": 1, ", account: " + account: 0} {
			text := fmt.Sprintf("operator: %s, resolver: MEMORY, jetstream { store_dir: %q }\n", op, t.TempDir()) + fmt.Sprintf(format, named)
			c, err := Load(write(t, "x.conf", text), program)
			if err != nil {
				t.Errorf("%s: %v", text, err)
			} else if len(c.Warnings) != warnings || warnings > 0 && !strings.Contains(c.Warnings[0].What, "streams of $G") {
				t.Errorf("%s: %v", text, c.Warnings)
			}
		}
	}
}
