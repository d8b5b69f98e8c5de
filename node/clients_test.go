//go:build !windows

package node

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
)

// startPrices starts a server with the stream S on price.>, and returns a function that logs in.
func startPrices(t *testing.T) (login func(user string) (*nats.Conn, nats.JetStreamContext)) {
	n, _, _ := startNode(t, fmt.Sprintf(`listen: "127.0.0.1:-1", jetstream { store_dir: %q }
		accounts {
			A { jetstream: true, exports: [{ service: "price.*" }, { service: "old.>" }], mappings { "old.*": "price.$1" }
			  imports: [{ service: { account: B, subject: ask } }], users: [
				{ user: admin, password: p }
				{ user: flat, password: p, permissions { publish: ["price.*"] } }
				{ user: denied, password: p, permissions { publish { deny: "price.tea" } } }
			] }
			B { users: [{ user: guest, password: p }], exports: [{ service: ask }]
			  imports: [{ service: { account: A, subject: "price.*" } }, { service: { account: A, subject: "old.>" } }] }
		}`, t.TempDir()))
	login = func(user string) (*nats.Conn, nats.JetStreamContext) {
		nc, err := nats.Connect(n.Broker.ClientURL(), nats.UserInfo(user, "p"), nats.Timeout(time.Minute),
			nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(nc.Close)
		js, _ := nc.JetStream(nats.MaxWait(time.Minute)) // the option is valid
		return nc, js
	}
	_, js := login("admin")
	if _, err := js.AddStream(&nats.StreamConfig{Name: "S", Subjects: []string{"price.>"}, AllowRollup: true}); err != nil {
		t.Fatal(err)
	}
	return login
}

func TestRollupOfAPatternNeedsAllSubjects(t *testing.T) {
	login := startPrices(t)
	_, admin := login("admin")
	for _, c := range []struct {
		user, pattern string
		left          uint64 // of two messages, with the rollup and one more
	}{
		{"admin", "price.>", 2},
		{"flat", "price.*", 3},
		{"flat", "price.>", 3},
		{"denied", "price.*", 3},
		{"guest", "price.*", 3},
		{"guest", "price.>", 3},
		{"guest", "old.>", 3},
	} {
		_ = admin.PurgeStream("S") // a failure shows in the count
		_, _ = admin.Publish("price.tea", nil)
		_, _ = admin.Publish("price.old.tea", nil)
		nc, _ := login(c.user)
		_ = nc.PublishMsg(&nats.Msg{Subject: c.pattern, Header: nats.Header{"Nats-Rollup": {"sub"}}})
		_ = nc.FlushTimeout(time.Minute)
		_, _ = admin.Publish("price.last", nil)
		info, err := admin.StreamInfo("S")
		if err != nil {
			t.Fatal(err)
		}
		_, err = admin.GetLastMsg("S", "price.tea")
		permitted := c.user == "admin" || c.user != "denied" && c.pattern == "price.*"
		if info.State.Msgs != c.left || (err != nil) != permitted {
			t.Errorf("%s on %s leaves %d messages, want %d; the price of tea: %v", c.user, c.pattern, info.State.Msgs, c.left, err)
		}
	}
}

// A user who may not publish to price.tea has the server carry a rollup of price.* into the stream.
func TestCarriedRollupRemovesNoOtherSubject(t *testing.T) {
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	rollup := nats.Header{"Nats-Rollup": {"sub"}}
	login := startPrices(t)
	adminConn, admin := login("admin")
	nc, js := login("denied")
	must(admin.Publish("price.tea", nil))
	stored, err := admin.SubscribeSync("price.>", nats.DeliverNew())
	must(nil, err)
	check := func(way, want string) {
		t.Helper()
		m, err := stored.NextMsg(time.Minute)
		must(nil, err)
		if _, err := admin.GetLastMsg("S", "price.tea"); err != nil || m.Subject != want {
			t.Fatalf("%s stores %s, want %s; the price of tea: %v", way, m.Subject, want, err)
		}
	}

	guest, _ := login("guest")
	asked, err := guest.SubscribeSync("ask")
	must(nil, err)
	must(nil, guest.FlushTimeout(time.Minute))
	must(nil, nc.PublishRequest("ask", "price.*", nil))
	request, err := asked.NextMsg(time.Minute)
	must(nil, err)
	must(nil, request.RespondMsg(&nats.Msg{Header: rollup}))
	must(nil, guest.FlushTimeout(time.Minute))
	must(admin.Publish("price.last", nil))
	check("a response", "price.last")

	must(js.AddStream(&nats.StreamConfig{
		Name: "OWN", Subjects: []string{"own.>"}, AllowRollup: true,
		SubjectTransform: &nats.SubjectTransformConfig{Source: "own.>", Destination: "price.>"},
	}))
	must(js.PublishMsg(&nats.Msg{Subject: "own.*", Header: rollup}))
	must(adminConn.SubscribeSync("price.in")) // a push consumer waits for a subscriber
	must(js.AddConsumer("OWN", &nats.ConsumerConfig{Durable: "PUSH", DeliverSubject: "price.in", AckPolicy: nats.AckNonePolicy}))
	check("a push consumer", "price.*")

	must(js.AddConsumer("OWN", &nats.ConsumerConfig{Durable: "PULL", AckPolicy: nats.AckNonePolicy}))
	must(adminConn.SubscribeSync("price.*"))
	must(nil, adminConn.FlushTimeout(time.Minute))
	must(nil, nc.PublishRequest("$JS.API.CONSUMER.MSG.NEXT.OWN.PULL", "price.*", nil))
	check("a pull consumer", "price.*")
}

func TestRequestSeesEarlierWrites(t *testing.T) {
	nc, js := startPrices(t)("admin")
	for want := uint64(1); want <= 20; want++ {
		began := time.Now()
		_ = nc.Publish("price.tea", nil) // a failure shows in the count
		info, err := js.StreamInfo("S")
		if err != nil || info.State.Msgs != want && time.Since(began) < 2*time.Second { // the server waits no longer for its disk
			t.Fatalf("after %d publishes: %+v, %v", want, info, err)
		}
	}
}
