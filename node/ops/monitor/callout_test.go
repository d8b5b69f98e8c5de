package monitor_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"petiole/internal/testkit/testwait"
)

// TestCalloutEvents checks the events for clients that an authorization service admits or refuses.
func TestCalloutEvents(t *testing.T) {
	key, err := nkeys.CreateAccount(nkeys.AlgEd25519)
	if err != nil {
		t.Fatal(err)
	}
	issuer, err := key.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	s, r := start(t, `
accounts {
  SYS { users: [ { user: sys, password: p } ] }
  AUTH { users: [ { user: asker, password: p } ] }
  APP {}
}
system_account: SYS
authorization { timeout: 30, auth_callout { issuer: `+issuer+`, account: AUTH, auth_users: [ asker, sys ] } }
`), record(t, "callout")
	asker := s.connect("asker")
	if _, err := asker.Subscribe("$SYS.REQ.USER.AUTH", func(m *nats.Msg) {
		said, err := jwt.DecodeAuthorizationRequestClaims(string(m.Data))
		if err != nil {
			t.Error(err)
			return
		}
		answer := jwt.NewAuthorizationResponseClaims(said.UserNkey)
		answer.Audience = said.Server.ID
		name := said.ConnectOptions.Username
		if name == "no" {
			answer.Error = "the till is closed"
		} else {
			user := jwt.NewUserClaims(said.UserNkey)
			user.Audience = "APP"
			user.Tags.Add("shift:1")
			if name == "named" {
				user.Name = "Al"
				user.Pub.Allow.Add("_INBOX.>", "$SYS.REQ.USER.INFO")
				user.Expires = time.Now().Add(time.Hour).Unix()
			}
			if answer.Jwt, err = user.Encode(key); err != nil {
				t.Error(err)
			}
		}
		text, err := answer.Encode(key)
		if err != nil {
			t.Error(err)
		}
		_ = m.Respond([]byte(text))
	}); err != nil {
		t.Fatal(err)
	}
	told, home := make(chan *nats.Msg, 1000), make(chan *nats.Msg, 1000)
	if _, err := s.sys.ChanSubscribe("$SYS.*.*.>", told); err != nil {
		t.Fatal(err)
	}
	if _, err := asker.ChanSubscribe("$SYS.ACCOUNT.>", home); err != nil {
		t.Fatal(err)
	}
	for _, nc := range []*nats.Conn{asker, s.sys} {
		if err := nc.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	next := func(why string, from <-chan *nats.Msg, subj string, without ...func(map[string]any)) {
		t.Helper()
		for {
			select {
			case m := <-from:
				if m.Subject == "$SYS."+strings.ReplaceAll(subj, "ID", s.id) {
					r.expect(why+": "+subj, string(m.Data), without...)
					return
				}
			case <-time.After(testwait.Patience):
				t.Errorf("%s: nothing on %s", why, subj)
				return
			}
		}
	}
	for _, name := range []string{"plain", "named"} {
		nc := s.connect(name)
		next(name, told, "ACCOUNT.APP.CONNECT")
		r.questions(s, nc, name, "USER.INFO", func(doc map[string]any) {
			if data, ok := doc["data"].(map[string]any); ok && data["expires"] != nil {
				data["expires"] = "soon"
			}
		})
		r.questions(s, s.sys, name, `SERVER.PING.CONNZ {"acc":"APP","auth":true}`)
		nc.Close()
		next(name, told, "ACCOUNT.APP.DISCONNECT")
	}
	if _, err := nats.Connect(s.url, nats.UserInfo("no", "p"), nats.Name("no's"), nats.Timeout(testwait.Patience)); !errors.Is(err, nats.ErrAuthorization) {
		t.Errorf("a client that is refused: %v", err)
	}
	next("no", told, "SERVER.ID.CLIENT.AUTH.ERR")
	next("no", told, "ACCOUNT.$G.DISCONNECT")
	next("no", home, "ACCOUNT.CLIENT.AUTH.ERR", func(doc map[string]any) {
		if why, _ := doc["reason"].(string); !strings.HasSuffix(why, ": the till is closed") {
			t.Errorf("the reason is %q", why)
		}
		delete(doc, "reason")
	})
}
