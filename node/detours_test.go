//go:build !windows

package node

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
)

// startDetours starts a server whose user "limited" is denied buckets and secret.>. Its function logs in.
func startDetours(t *testing.T) (login func(user string) (*nats.Conn, nats.JetStreamContext)) {
	n, _, _ := startNode(t, fmt.Sprintf(`listen: "127.0.0.1:-1", jetstream { store_dir: %q }
		accounts {
			A { jetstream: true, exports: [{ stream: "price.*" }], mappings { "key.*": "$KV.b.$1" }
			  imports: [{ service: { account: B, subject: "$KV.b.*" }, to: "far.*" }], users: [
				{ user: admin, password: p }
				{ user: limited, password: p, permissions { publish { deny: ["$KV.>", "far.>", "secret.>"] }, subscribe { deny: "secret.>" } } }
			] }
			B { jetstream: true, users: [{ user: guest, password: p }], exports: [{ service: "$KV.b.*" }]
			  imports: [{ stream: { account: A, subject: "price.*" }, to: "all.$1" }] }
		}`, t.TempDir()))
	return func(user string) (*nats.Conn, nats.JetStreamContext) {
		nc, err := nats.Connect(n.Broker.ClientURL(), nats.UserInfo(user, "p"), nats.Timeout(time.Minute),
			nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(nc.Close)
		js, err := nc.JetStream(nats.MaxWait(time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		return nc, js
	}
}

// listenTo subscribes, and returns a function that waits for the next message.
func listenTo(t *testing.T, nc *nats.Conn, subj string) func() *nats.Msg {
	sub, err := nc.SubscribeSync(subj)
	if err = errors.Join(err, nc.FlushTimeout(time.Minute)); err != nil {
		t.Fatal(err)
	}
	return func() *nats.Msg {
		m, err := sub.NextMsg(time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
}

func TestReplySubjectWritesNoForbiddenBucket(t *testing.T) {
	login := startDetours(t)
	admin, _ := login("admin")
	limited, _ := login("limited")
	next := listenTo(t, admin, "svc")
	for _, reply := range []string{"$KV.b.k", "key.k", "far.k", "secret.inbox"} {
		_ = limited.PublishRequest("svc", reply, nil) // a failure shows in the next message
	}
	if m := next(); m.Reply != "secret.inbox" {
		t.Errorf("a request with the reply subject %s is delivered", m.Reply)
	}
	_ = admin.PublishRequest("svc", "$KV.b.k", nil)
	if m := next(); m.Reply != "$KV.b.k" {
		t.Errorf("got the reply subject %s", m.Reply)
	}
}

func TestMQTTCopyNeedsTheRightToItsOriginal(t *testing.T) {
	login := startDetours(t)
	admin, _ := login("admin")
	limited, _ := login("limited")
	for way, ends := range map[string][2]*nats.Conn{"rmsgs": {admin, limited}, "msgs": {limited, admin}} {
		prefix := "$MQTT." + way + "."
		next := listenTo(t, ends[1], prefix+">")
		_ = errors.Join(ends[0].Publish(prefix+"secret.pin", nil), ends[0].Publish(prefix+"open", nil)) // a failure shows below
		if m := next(); m.Subject != prefix+"open" {
			t.Errorf("%s is delivered", m.Subject)
		}
	}
}

// The pattern price.> is wider than the import, which makes it the pattern all.>.
func TestImportedRollupStaysLiteral(t *testing.T) {
	login := startDetours(t)
	admin, _ := login("admin")
	guest, js := login("guest")
	_, err := js.AddStream(&nats.StreamConfig{Name: "S", Subjects: []string{"all.*"}, AllowRollup: true})
	if err == nil {
		_, err = js.Publish("all.own", nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	next := listenTo(t, guest, "all.*")
	stored, err := js.SubscribeSync("all.*", nats.DeliverNew())
	if err == nil {
		err = admin.PublishMsg(&nats.Msg{Subject: "price.>", Header: nats.Header{"Nats-Rollup": {"sub"}}})
	}
	if err == nil {
		_, err = stored.NextMsg(time.Minute)
	}
	if err != nil {
		t.Fatal(err)
	}
	m := next()
	if _, err := js.GetLastMsg("S", "all.own"); err != nil || m.Header.Get("Petiole-Rolled-Up") != "literal" {
		t.Errorf("delivered %s with %v; the importer's own message: %v", m.Subject, m.Header, err)
	}
}
