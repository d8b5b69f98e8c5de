//go:build !windows

package node

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"

	"petiole/internal/testkit/optest"
)

// fixed returns a deterministic key of the given kind and number, because the recorded responses
// contain keys.
func fixed(t *testing.T, kind nkeys.PrefixByte, n byte) (nkeys.KeyPair, string) {
	return optest.PairOfSeed(t, kind, [32]byte{31: n})
}

// operatorDialogues are the scripted client sessions for operator mode. In a step, {NAME} stands
// for the CONNECT line of the user NAME.
var operatorDialogues = []dialogue{
	{name: "no JWT", steps: []string{"1 CONNECT {\"verbose\":false}\n", "2 CONNECT {\"verbose\":false,\"user\":\"a\",\"pass\":\"b\"}\n", "3 SUB a 1\n", "4 CONNECT {\"jwt\":\"x\"}\n"}},
	{name: "signed", info: true, steps: []string{"1 {signed}SUB > 1\nPUB a 1\nx\n"}},
	{name: "bearer", steps: []string{"1 {bearer}SUB > 1\nPUB a 1\nx\n"}},
	{name: "signed by nobody", steps: []string{"1 {other}"}},
	{name: "revoked", steps: []string{"1 {revoked}"}},
	{name: "expired", steps: []string{"1 {expired}"}},
	{name: "signed by another account", steps: []string{"1 {stranger}"}},
	{name: "from elsewhere", steps: []string{"1 {elsewhere}", "2 {here}"}},
	{name: "connection types", steps: []string{"1 {mqtt}", "2 {pigeon}", "3 {standard}"}},
	{name: "permissions", steps: []string{
		"1 {limited}SUB a.> 1\nSUB b 2\nSUB a.> q 3\nSUB c q 4\nSUB c r 5\nPUB a.b 1\nx\nPUB b 1\nx\nPUB a.no 1\nx\n",
	}},
	{name: "responses only", steps: []string{"1 {responds}SUB ask 1\nPUB a 0\n\n", "2 {bearer}SUB inbox 1\nPUB ask inbox 0\n\n", "1 PUB inbox 0\n\nPUB inbox 0\n\n", "2 "}},
	{name: "default permissions", steps: []string{"1 {default}SUB a 1\nPUB d 1\nx\nPUB a 1\nx\n", "2 {itself}SUB a 1\nPUB d 1\nx\nPUB a 1\nx\n"}},
	{name: "limits of a user", steps: []string{"1 {few}SUB a 1\nSUB b 2\nPUB a 4\nabcd\n", "1 PUB a 5\nabcde\n"}},
	{name: "limits of an account", steps: []string{"1 {small}PUB a 6\nabcdef\n", "2 {small}"}},
	{name: "a scope and its tags", steps: []string{
		"1 {scoped}SUB kv.a.x 1\nSUB kv.b.x 2\nSUB kv.c.x 3\nSUB KV_a 4\nSUB KV_b 5\nSUB KV_ab 6\nSUB me.scoped.T 7\nPUB kv.a.x 0\n\nPUB kv.c.x 0\n\n",
		"2 {tagless}SUB kv.a 1\nSUB kv. 2\nPUB kv.a 0\n\n", "3 {both}",
	}},
	{name: "no bearers", steps: []string{"1 {nobearer}"}},
	{name: "between accounts", steps: []string{
		"1 {bearer}SUB ask.me 1\nSUB private 2\n", "2 {small}SUB news.today 1\nSUB inbox 2\nPUB ask.them inbox 1\nx\nPUB private 0\n\n",
		"1 PUB news 1\nx\n", "2 ",
	}},
	{name: "mappings", steps: []string{"1 {bearer}SUB to.* 1\n", "1 PUB from.x 0\n\n"}},
	{name: "system account", steps: []string{"1 {system}SUB a 1\nPUB a 0\n\n"}},
}

// operatorSetting returns a configuration with accounts, and the CONNECT line of each user.
func operatorSetting(t *testing.T) (conf string, users map[string]string) {
	operatorPair, key := fixed(t, nkeys.PrefixByteOperator, 1)
	_, userKey := wireKey()
	users = make(map[string]string)
	preload := ""
	number := byte(10)
	encode := func(c jwt.Claims, by nkeys.KeyPair) string {
		text, err := c.Encode(by)
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	account := func(n byte, name string, edit func(*jwt.AccountClaims)) (nkeys.KeyPair, string) {
		pair, key := fixed(t, nkeys.PrefixByteAccount, n)
		c := jwt.NewAccountClaims(key)
		c.Name = name
		edit(c)
		preload += fmt.Sprintf("%s: %s\n", key, encode(c, operatorPair))
		return pair, key
	}
	user := func(by nkeys.KeyPair, name string, edit func(*jwt.UserClaims)) string {
		number++
		_, key := fixed(t, nkeys.PrefixByteUser, number)
		c := jwt.NewUserClaims(key)
		c.Name, c.BearerToken = name, true
		edit(c)
		users[name] = fmt.Sprintf("CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true,\"protocol\":1,\"jwt\":%q,\"sig\":\"SIGNATURE\"}\n", encode(c, by))
		return key
	}
	_, aKey := fixed(t, nkeys.PrefixByteAccount, 1)
	_, bKey := fixed(t, nkeys.PrefixByteAccount, 2)
	a, _ := fixed(t, nkeys.PrefixByteAccount, 1)
	signer, signerKey := fixed(t, nkeys.PrefixByteAccount, 7)

	user(a, "signed", func(c *jwt.UserClaims) { c.Subject, c.BearerToken = userKey, false })
	user(a, "bearer", func(c *jwt.UserClaims) {})
	user(a, "other", func(c *jwt.UserClaims) { c.BearerToken = false })
	revoked := user(a, "revoked", func(c *jwt.UserClaims) {})
	user(a, "expired", func(c *jwt.UserClaims) { c.Expires = time.Now().Unix() - 1 })
	user(signer, "stranger", func(c *jwt.UserClaims) { c.IssuerAccount = bKey })
	user(a, "elsewhere", func(c *jwt.UserClaims) { c.Src.Add("10.0.0.0/8") })
	user(a, "here", func(c *jwt.UserClaims) { c.Src.Add("10.0.0.0/8", "127.0.0.0/8") })
	for _, kind := range []string{"mqtt", "pigeon", "standard"} {
		user(a, kind, func(c *jwt.UserClaims) { c.AllowedConnectionTypes.Add(kind) })
	}
	user(a, "limited", func(c *jwt.UserClaims) {
		c.Pub.Allow.Add("a.*")
		c.Pub.Deny.Add("a.no")
		c.Sub.Allow.Add("a.>", "c q")
	})
	user(a, "responds", func(c *jwt.UserClaims) { c.Resp = &jwt.ResponsePermission{MaxMsgs: 1, Expires: time.Minute} })
	user(a, "few", func(c *jwt.UserClaims) { c.Limits.Subs, c.Limits.Payload = 1, 4 })
	scoped := func(c *jwt.UserClaims) {
		c.SetScoped(true)
		c.IssuerAccount = aKey
		c.Tags.Add("bucket:a", "bucket:b", "other:c")
	}
	user(signer, "scoped", scoped)
	user(signer, "tagless", func(c *jwt.UserClaims) { scoped(c); c.Tags = nil })
	user(signer, "both", func(c *jwt.UserClaims) { c.IssuerAccount = aKey })

	account(1, "T", func(c *jwt.AccountClaims) {
		scope := jwt.NewUserScope()
		scope.Key, scope.Role = signerKey, "r"
		scope.Template.BearerToken = true
		scope.Template.Sub.Allow.Add("kv.{{tag(bucket)}}.>", "KV_{{tag(bucket)}}", "me.{{name()}}.{{account-name()}}")
		scope.Template.Pub.Allow.Add("kv.{{tag(bucket)}}.>")
		c.SigningKeys.AddScopedSigner(scope)
		c.RevokeAt(revoked, time.Now().Add(time.Hour))
		c.Mappings["from.*"] = []jwt.WeightedMapping{{Subject: "to.$1"}}
		c.Exports.Add(&jwt.Export{Subject: "news", Type: jwt.Stream}, &jwt.Export{Subject: "ask.me", Type: jwt.Service}, &jwt.Export{Subject: "private", Type: jwt.Service, TokenReq: true})
	})
	b, _ := account(2, "SMALL", func(c *jwt.AccountClaims) {
		c.Limits.Conn, c.Limits.Payload = 1, 5
		c.Imports.Add(
			&jwt.Import{Account: aKey, Subject: "news", LocalSubject: "news.today", Type: jwt.Stream},
			&jwt.Import{Account: aKey, Subject: "ask.me", LocalSubject: "ask.them", Type: jwt.Service},
			&jwt.Import{Account: aKey, Subject: "private", Type: jwt.Service},
		)
	})
	user(b, "small", func(c *jwt.UserClaims) {})
	d, _ := account(3, "D", func(c *jwt.AccountClaims) {
		c.DefaultPermissions.Pub.Allow.Add("d")
		c.DefaultPermissions.Sub.Deny.Add("a")
	})
	user(d, "default", func(c *jwt.UserClaims) {})
	user(d, "itself", func(c *jwt.UserClaims) { c.Pub.Allow.Add("a") })
	e, _ := account(4, "E", func(c *jwt.AccountClaims) { c.Limits.DisallowBearer = true })
	user(e, "nobearer", func(c *jwt.UserClaims) {})
	sys, sysKey := account(5, "SYS", func(c *jwt.AccountClaims) {})
	user(sys, "system", func(c *jwt.UserClaims) {})
	return fmt.Sprintf("listen: \"127.0.0.1:-1\"\nserver_name: x\ntrusted_keys: %s\nsystem_account: %s\nresolver: MEMORY\nresolver_preload {\n%s}\n", key, sysKey, preload), users
}

// varies matches the parts of the output that differ between runs: reply subjects and round-trip
// times.
var varies = regexp.MustCompile(`(_R_)\.\S+ [0-9]+ [0-9]+|(rtt\\":)[0-9]+`)

// TestOperatorOnTheWire compares the responses to an operator's users with those of nats-server
// v2.15.4.
func TestOperatorOnTheWire(t *testing.T) {
	const file = "testdata/operator.txt"
	conf, users := operatorSetting(t)
	var all strings.Builder
	for _, d := range operatorDialogues {
		for name, connect := range users {
			for i := range d.steps {
				d.steps[i] = strings.ReplaceAll(d.steps[i], "{"+name+"}", connect)
			}
		}
		addr := ""
		if *oracle != "" {
			addr = startOracle(t, conf)
		} else {
			n, _, _ := startNode(t, conf)
			addr = n.Broker.Addr().String()
		}
		fmt.Fprintf(&all, "== %s\n%s", d.name, varies.ReplaceAllString(d.hold(t, addr), "$1$2"))
	}
	if *oracle != "" {
		if err := os.WriteFile(file, []byte(all.String()), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	got, want := strings.Split(all.String(), "== "), strings.Split(string(text), "== ")
	for i, d := range operatorDialogues {
		w := want[i+1]
		if d.ours != "" {
			w = d.name + "\n" + d.ours
		}
		if got[i+1] != w {
			t.Errorf("got %swant %s", got[i+1], w)
		}
	}
}
