package operator

import (
	"encoding/base64"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"

	"petiole/internal/base/subject"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/optest"
)

// payload returns the JSON payload of a JWT.
func payload(f *testing.F, token string) []byte {
	f.Helper()
	text, err := base64.RawURLEncoding.DecodeString(strings.Split(token, ".")[1])
	if err != nil {
		f.Fatal(err)
	}
	return text
}

// signed returns a JWT with the payload text, signed and issued by pair. A user JWT also names the
// account as its issuer account. The keys are set here because each fuzzing process has different
// ones.
func signed(pair nkeys.KeyPair, account string, text []byte) (string, bool) {
	var doc map[string]any
	if json.Unmarshal(text, &doc) != nil || doc == nil {
		return "", false
	}
	doc["iss"], _ = pair.PublicKey()
	if nats, ok := doc["nats"].(map[string]any); ok && account != "" {
		nats["issuer_account"] = account
	}
	text, err := json.Marshal(doc)
	if err != nil {
		return "", false
	}
	head := base64.RawURLEncoding.EncodeToString([]byte(`{"typ":"JWT","alg":"ed25519-nkey"}`)) + "." + base64.RawURLEncoding.EncodeToString(text)
	sig, err := pair.Sign([]byte(head))
	return head + "." + base64.RawURLEncoding.EncodeToString(sig), err == nil
}

// FuzzAccount checks that every account JWT that an operator signs is either refused by this
// package, or yields options that the broker accepts.
func FuzzAccount(f *testing.F) {
	op := optest.NewOperator(f)
	pair, key := optest.Pair(f, nkeys.PrefixByteOperator)
	trust := NewTrust(nil, []string{key})
	other := op.Account("OTHER", func(c *jwt.AccountClaims) { c.Exports.Add(&jwt.Export{Subject: "a.>", Type: jwt.Stream}) })
	f.Add(payload(f, other.JWT))
	f.Add(payload(f, op.Account("A", func(c *jwt.AccountClaims) {
		c.Imports.Add(&jwt.Import{Account: other.Key, Subject: "a.*", LocalSubject: "b.$1", Type: jwt.Stream})
		c.Exports.Add(&jwt.Export{Subject: "x.*", Type: jwt.Service, AccountTokenPosition: 2, TokenReq: true})
		c.Mappings["m.*"] = []jwt.WeightedMapping{{Subject: "n.$1", Weight: 50}}
		c.DefaultPermissions.Sub.Deny.Add("s q")
		c.RevokeAt(jwt.All, time.Unix(1, 0))
	}).JWT))
	s, err := broker.New(broker.Options{NoListen: true})
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		token, ok := signed(pair, "", text)
		if !ok {
			return
		}
		a, err := trust.Account(token)
		if err != nil {
			return
		}
		now := time.Unix(1<<31, 0)
		v := a.View(func(string) *Account { return a }, now)
		if _, err := s.SetAccount(v.AccountOptions); err != nil {
			t.Errorf("the broker can not have the account: %v", err)
		}
		s.RemoveAccount(a.Key)
	})
}

// FuzzUser checks that a user signed by a scoped key gets no subject outside the scope.
func FuzzUser(f *testing.F) {
	op := optest.NewOperator(f)
	signer, key := optest.Pair(f, nkeys.PrefixByteAccount)
	scope := jwt.NewUserScope()
	scope.Key = key
	scope.Template.Pub.Allow.Add("kv.{{tag(bucket)}}.>")
	made := op.Account("A", func(c *jwt.AccountClaims) { c.SigningKeys.AddScopedSigner(scope) })
	a := account(f, trusting(f, op), made)
	f.Add(payload(f, made.SignedBy(signer, "al", optest.Scoped("bucket:a", "bucket:b")).JWT))
	f.Add(payload(f, made.SignedBy(signer, "al").JWT))
	f.Fuzz(func(t *testing.T, text []byte) {
		token, ok := signed(signer, made.Key, text)
		if !ok {
			return
		}
		u, account, err := ReadUser(token)
		if err != nil || account != a.Key {
			return
		}
		adm, err := a.Place(&broker.Login{JWT: token, ConnType: broker.ConnStandard}, u, time.Unix(1<<31, 0))
		if err != nil {
			return
		}
		p := adm.User.Permissions.Publish
		if len(p.Allow) == 0 && len(p.Deny) == 0 {
			t.Error("the user may publish everywhere")
		}
		for _, s := range p.Allow {
			if !subject.Valid(s) || !subject.Subset(s, "kv.>") {
				t.Errorf("the user may publish to %q", s)
			}
		}
	})
}
