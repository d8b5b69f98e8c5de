package accounts

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/testwait"
)

// Permissions may name the domain and the account's hash in these subjects.
func TestLongAcknowledgementSubjects(t *testing.T) {
	const conf = `listen: "127.0.0.1:-1", feature_flags { js_ack_fc_v2: true }, jetstream { store_dir: %q, domain: shop }
		accounts { A { jetstream: enabled, users: [{ user: a, password: p }] } }`
	prefixes := func(start func(*testing.T, string) (url, id string)) (ack, flow string) {
		url, _ := start(t, conf)
		nc, err := nats.Connect(url, nats.UserInfo("a", "p"))
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		ask := func(subj, body string) {
			if _, err := nc.Request(subj, []byte(body), testwait.Patience); err != nil {
				t.Fatal(subj, err)
			}
		}
		ask("$JS.API.STREAM.CREATE.S", `{"name":"S","subjects":["s"]}`)
		for range 40 {
			ask("s", strings.Repeat("x", 100<<10))
		}
		sub, err := nc.SubscribeSync("deliveries")
		if err != nil {
			t.Fatal(err)
		}
		ask("$JS.API.CONSUMER.CREATE.S.C", `{"stream_name":"S","config":{"durable_name":"C","deliver_subject":"deliveries",
			"ack_policy":"explicit","flow_control":true,"idle_heartbeat":60000000000}}`)
		for ack == "" || flow == "" {
			m, err := sub.NextMsg(testwait.Patience)
			if err != nil {
				t.Fatal(err)
			}
			prefix, _, _ := strings.Cut(m.Reply, ".S.C.")
			if len(m.Data) > 0 {
				ack = prefix
			} else {
				flow = prefix
			}
		}
		return ack, flow
	}
	ack, flow := prefixes(startPetiole)
	wantAck, wantFlow := prefixes(startNATS)
	if ack != wantAck || flow != wantFlow || !strings.HasPrefix(ack, "$JS.ACK.shop.") {
		t.Errorf("the subjects begin with %s and %s; with nats-server %s and %s", ack, flow, wantAck, wantFlow)
	}
}
