package accounts

import (
	"bufio"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"petiole/internal/testkit/optest"
)

// ofOperator is appended to a user's name in the table of results if the user belongs to operator
// mode.
const ofOperator = " of an operator"

// operated returns the accounts of matrixConfig as an operator would define them. Where
// matrixConfig restricts an export to one account, the export is private here, and that account has
// an activation token for it.
func operated(t *testing.T) *setting {
	t.Helper()
	op := optest.NewOperator(t)
	streams := func(c *jwt.AccountClaims) {
		c.Limits.JetStreamLimits = jwt.JetStreamLimits{MemoryStorage: -1, DiskStorage: -1, Streams: -1, Consumer: -1}
	}
	own, other, importing, sys := op.Account("OWN", streams), op.Account("OTHER", streams), op.Account("IMPORTING"), op.Account("SYS")
	share := func(from *optest.Account, subj jwt.Subject) {
		act := jwt.NewActivationClaims(importing.Key)
		act.ImportSubject, act.ImportType = subj, jwt.Service
		token, err := act.Encode(from.Pair)
		if err != nil {
			t.Fatal(err)
		}
		from.Edit(func(c *jwt.AccountClaims) {
			c.Exports.Add(&jwt.Export{Subject: subj, Type: jwt.Service, TokenReq: true})
		})
		importing.Edit(func(c *jwt.AccountClaims) {
			c.Imports.Add(&jwt.Import{Account: from.Key, Subject: subj, Type: jwt.Service, Token: token})
		})
	}
	share(own, "$JS.API.>")
	share(sys, "$SYS.REQ.ACCOUNT.*.INFO")

	// The user of this scoped signing key may read one stream.
	reader, key := optest.Pair(t, nkeys.PrefixByteAccount)
	scope := jwt.NewUserScope()
	scope.Key, scope.Role = key, "reader"
	scope.Template.Sub.Allow.Add("_INBOX.>")
	scope.Template.Pub.Allow.Add("$JS.API.STREAM.INFO.S", "$JS.API.CONSUMER.MSG.NEXT.S.>", "$JS.API.DIRECT.GET.S", "$JS.ACK.S.>", "$SYS.REQ.USER.INFO")
	revoked := own.User("revoked")
	own.Edit(func(c *jwt.AccountClaims) {
		c.SigningKeys.AddScopedSigner(scope)
		c.Revoke(revoked.Key)
		c.Tags.Add("site:north")
		c.Exports[0].Revoke(other.Key)
	})

	s := &setting{
		mark: ofOperator, own: own.Key, jwt: own.JWT,
		logins:  map[string]nats.Option{"scoped": nats.UserCredentials(own.SignedBy(reader, "scoped", optest.Scoped()).Creds())},
		refused: map[string]*optest.User{"revoked": revoked, "expired": own.User("expired", optest.Expires(time.Now().Add(-time.Minute)))},
	}
	preload := ""
	for who, a := range map[string]*optest.Account{"own": own, "other": other, "importing": importing, "system": sys} {
		s.logins[who] = nats.UserCredentials(a.User(who).Creds())
		s.secrets = append(s.secrets, a.JWT)
		preload += fmt.Sprintf("%s: %s\n", a.Key, a.JWT)
	}
	s.conf = fmt.Sprintf(`
listen: "127.0.0.1:-1"
server_name: main
jetstream { store_dir: %%q }
operator: %s
system_account: %s
resolver { type: full, dir: %q, allow_delete: true }
resolver_preload {
%s}
`, op.JWT, sys.Key, t.TempDir(), preload)
	return s
}

// intrude sends a request right after CONNECT, without waiting for the login's result.
func intrude(t *testing.T, url string, u *optest.User, subj, body string) string {
	t.Helper()
	conn, err := net.Dial("tcp", strings.TrimPrefix(url, "nats://"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	r := bufio.NewReader(conn)
	line, err := r.ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	var info struct{ Nonce string }
	if err := json.Unmarshal([]byte(strings.TrimPrefix(line, "INFO ")), &info); err != nil {
		t.Fatal(err)
	}
	sig, err := u.Pair.Sign([]byte(info.Nonce))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := fmt.Fprintf(conn, "CONNECT {\"verbose\":false,\"jwt\":%q,\"sig\":%q}\r\nSUB inbox 1\r\nPUB %s inbox %d\r\n%s\r\nPING\r\n",
		u.JWT, base64.RawURLEncoding.EncodeToString(sig), subj, len(body), body); err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(r)
	if strings.HasPrefix(string(text), "-ERR ") && strings.Count(string(text), "\n") == 1 {
		return "refused"
	}
	return fmt.Sprintf("%q (%v)", text, err)
}

// ACCOUNTZ describes an operator's account as nats-server does.
func TestAccountOfOperator(t *testing.T) {
	s := operated(t)
	detail := func(start func(*testing.T, string) (url, id string)) map[string]any {
		url, _ := start(t, s.conf)
		var nc *nats.Conn
		for _, who := range []string{"own", "system"} { // log in first, because the server loads an account only at its first login
			var err error
			if nc, err = nats.Connect(url, s.logins[who], nats.Timeout(time.Minute)); err != nil {
				t.Fatal(err)
			}
			defer nc.Close()
		}
		m, err := nc.Request("$SYS.REQ.SERVER.PING.ACCOUNTZ", fmt.Appendf(nil, `{"account":%q}`, s.own), 10*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		var doc struct {
			Data struct {
				Detail map[string]any `json:"account_detail"`
			}
		}
		if err := json.Unmarshal(m.Data, &doc); err != nil {
			t.Fatal(err)
		}
		exports, _ := doc.Data.Detail["exports"].([]any)
		for _, e := range exports { // nats-server also lists the exports that it adds by itself
			if e := e.(map[string]any); e["subject"] == "$JS.API.>" {
				doc.Data.Detail["export"] = e
			}
		}
		return doc.Data.Detail
	}
	got, want := detail(startPetiole), detail(startNATS)
	for _, key := range []string{
		"account_name", "expired", "complete", "jetstream_enabled", "jwt", "issuer_key", "name_tag", "tags",
		"decoded_jwt", "validation_result_jwt", "revoked_user", "export",
	} {
		if !reflect.DeepEqual(got[key], want[key]) || got[key] == nil && key != "validation_result_jwt" {
			t.Errorf("%s: %v, want %v", key, got[key], want[key])
		}
	}
}
