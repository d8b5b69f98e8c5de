package monitor_test

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/testwait"
)

// The documents about JetStream and its health match nats-server's.
func TestJetStreamRequests(t *testing.T) {
	s, r := start(t, `
accounts { $SYS { users: [ { user: sys, password: p } ] } }
authorization { users: [ { user: till, password: p } ] }
`), record(t, "jetstream")
	js, err := jetstream.New(s.connect("till"), jetstream.WithDefaultTimeout(testwait.Patience))
	if err != nil {
		t.Fatal(err)
	}
	st, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "SALES", Subjects: []string{"sales.>"}, MaxBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := js.Publish(t.Context(), "sales.1", []byte("1 €")); err != nil {
		t.Fatal(err)
	}
	if _, err := st.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "OFFICE"}); err != nil {
		t.Fatal(err)
	}
	s.awaitIdleAPI()
	r.questions(s, s.sys, "sys", `
		SERVER.PING.JSZ
		SERVER.PING.JSZ {"accounts":true}
		SERVER.PING.JSZ {"accounts":true,"offset":1}
		SERVER.PING.JSZ {"streams":true}
		SERVER.PING.JSZ {"consumer":true}
		SERVER.PING.JSZ {"consumer":true,"config":true}
		SERVER.PING.JSZ {"account":"$G"}
		SERVER.PING.JSZ {"account":"NONE","streams":true}
		SERVER.PING.JSZ {"streams":true,"raft":true}
		ACCOUNT.$G.JSZ {"consumer":true}
		ACCOUNT.$SYS.JSZ
		ACCOUNT.NONE.JSZ
		SERVER.PING.HEALTHZ
		SERVER.PING.HEALTHZ {"js-enabled-only":true}
		SERVER.PING.HEALTHZ {"stream":"SALES"}
		SERVER.PING.HEALTHZ {"consumer":"OFFICE","details":true}
		SERVER.PING.HEALTHZ {"account":"$G","stream":"SALES","consumer":"OFFICE"}
		SERVER.PING.HEALTHZ {"account":"$G","stream":"SALES","consumer":"NONE"}
		SERVER.PING.HEALTHZ {"account":"$G","stream":"NONE","details":true}
		SERVER.PING.HEALTHZ {"account":"NONE"}`)
}

// Only users of the system account can purge an account's streams. That works even if the account
// no longer has JetStream.
func TestPurgeOfAnAccount(t *testing.T) {
	s, r := start(t, `
accounts {
	$SYS { users: [ { user: sys, password: p } ] }
	LINE { jetstream: enabled, users: [ { user: plc, password: p } ] }
	OFFICE { jetstream: enabled, users: [ { user: boss, password: p } ] }
}
`), record(t, "purge")
	for _, user := range []string{"plc", "boss"} {
		js, err := jetstream.New(s.connect(user), jetstream.WithDefaultTimeout(testwait.Patience))
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"ONE", "TWO"} {
			if _, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: name, Subjects: []string{name}}); err != nil {
				t.Fatal(err)
			}
		}
	}
	// Petiole sends other users an error, whereas nats-server does not respond.
	if *oracle == "" {
		m, err := s.connect("plc").Request("$JS.API.ACCOUNT.PURGE.OFFICE", nil, testwait.Patience)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(m.Data), "not supported") {
			t.Errorf("an ordinary user is told %s", m.Data)
		}
	}
	for _, name := range []string{"LINE", "LINE", "NONE", `A\B`} {
		m, err := s.sys.Request("$JS.API.ACCOUNT.PURGE."+name, nil, testwait.Patience)
		if err != nil {
			t.Fatal(err)
		}
		r.expect(name, string(m.Data))
	}
	r.questions(s, s.sys, "afterwards", `
		ACCOUNT.LINE.JSZ {"streams":true}
		ACCOUNT.OFFICE.JSZ {"streams":true}`, func(doc map[string]any) {
		delete(doc["data"].(map[string]any), "api") // ignore the API counters, because Petiole has counted the refused request
	})
}
