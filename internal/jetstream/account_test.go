package jetstream

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/testwait"
)

// startTenants starts a node with the global account and the accounts A, B and C. A and B have
// JetStream.
func startTenants(t *testing.T, dir string, limits AccountLimits) (n *node, clients map[string]jetstream.JetStream) {
	t.Helper()
	bo := broker.Options{Host: "127.0.0.1", Port: -1, Users: []broker.User{{Name: "$G", Password: "p"}}}
	for _, name := range []string{"A", "B", "C"} {
		bo.Users = append(bo.Users, broker.User{Name: name, Password: "p", Account: name})
	}
	n = startNodeOn(t, dir, bo, func(o *Options) { o.Accounts = map[string]AccountLimits{"A": limits, "B": {}} })
	n.srv.EachAccount(n.e.RegisterAccount)
	clients = map[string]jetstream.JetStream{}
	for _, u := range bo.Users {
		nc, err := nats.Connect(n.srv.ClientURL(), nats.UserInfo(u.Name, "p"), nats.Timeout(testwait.Patience))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(nc.Close)
		clients[u.Name] = must(jetstream.New(nc, jetstream.WithDefaultTimeout(testwait.Patience)))
	}
	return n, clients
}

// Streams with the same name and subject in different accounts are independent, also after restarts
// and lost files.
func TestStreamsOfAccounts(t *testing.T) {
	ctx := testContext(t)
	names := []string{"$G", "A", "B"}
	n, clients := startTenants(t, t.TempDir(), AccountLimits{})
	for i, name := range names {
		js := clients[name]
		s := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
		if _, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckExplicitPolicy}); err != nil {
			t.Fatal(err)
		}
		for range i + 1 {
			if _, err := js.Publish(ctx, "s.1", []byte(name)); err != nil {
				t.Fatal(err)
			}
		}
	}
	if _, err := clients["C"].AccountInfo(ctx); !errors.Is(err, jetstream.ErrJetStreamNotEnabledForAccount) {
		t.Errorf("an account without JetStream: %v", err)
	}
	acked := 0
	look := func(when string) {
		t.Helper()
		for i, name := range names {
			js := clients[name]
			info := must(js.AccountInfo(ctx))
			s, err := js.Stream(ctx, "S")
			if err != nil || info.Streams != 1 || info.Consumers != 1 || s.CachedInfo().State.Msgs != uint64(i+1) {
				t.Fatalf("%s: %s has %+v, %v", when, name, info, err)
			}
			c := must(s.Consumer(ctx, "C"))
			if floor := c.CachedInfo().AckFloor.Stream; floor != uint64(min(acked, i+1)) {
				t.Errorf("%s: consumer of %s is at %d, want %d", when, name, floor, min(acked, i+1))
			}
			if acked <= i {
				m := must(c.Next())
				if string(m.Data()) != name {
					t.Errorf("%s: %s gets a message of %s", when, name, m.Data())
				}
				if err := m.DoubleAck(ctx); err != nil {
					t.Fatal(err)
				}
			}
		}
		acked++
	}
	look("at first")
	n.stop()
	n, clients = startTenants(t, n.dir, AccountLimits{})
	look("after a stop")
	n.crash()
	n, clients = startTenants(t, n.dir, AccountLimits{})
	look("after a crash")
	n.stop()
	if err := os.Remove(filepath.Join(n.dir, "meta.db")); err != nil {
		t.Fatal(err)
	}
	_, clients = startTenants(t, n.dir, AccountLimits{})
	look("without the list of streams")
	if err := clients["A"].DeleteStream(ctx, "S"); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"$G", "B"} {
		if _, err := clients[name].Stream(ctx, "S"); err != nil {
			t.Errorf("deleting the stream of A concerns %s: %v", name, err)
		}
	}
}

// An account that loses JetStream keeps its streams. They take no messages until it has JetStream
// again.
func TestAccountWithoutJetStreamAgain(t *testing.T) {
	ctx := testContext(t)
	n, clients := startTenants(t, t.TempDir(), AccountLimits{})
	createStream(t, clients["A"], jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	if _, err := clients["A"].Publish(ctx, "s", nil); err != nil {
		t.Fatal(err)
	}
	n.e.SetAccounts(nil)
	if _, err := clients["A"].Publish(ctx, "s", nil, jetstream.WithRetryAttempts(0)); !errors.Is(err, jetstream.ErrNoStreamResponse) {
		t.Errorf("a stream takes messages of an account without JetStream: %v", err)
	}
	n.e.SetAccounts(map[string]AccountLimits{"A": {}})
	if ack, err := clients["A"].Publish(ctx, "s", nil); err != nil || ack.Sequence != 2 {
		t.Errorf("%+v, %v", ack, err)
	}
}

// A stream that the server creates itself belongs to the given account and respects its limits.
func TestEnsureStreamOfAccount(t *testing.T) {
	ctx := testContext(t)
	n, clients := startTenants(t, t.TempDir(), AccountLimits{MaxStreams: 1, MaxStore: 1000})
	s := must(n.e.EnsureStreamOf("A", api.StreamConfig{Name: "S"}))
	if again, err := n.e.EnsureStreamOf("A", api.StreamConfig{Name: "S"}); again != s || err != nil {
		t.Errorf("%v, %v", again, err)
	}
	if of, ok := n.e.StreamOf("A", "S"); of != s || !ok || s.Account() != "A" || !s.Room(1000) || s.Room(1001) {
		t.Errorf("%v, %v of %s, room for 1000 %v, for 1001 %v", of, ok, s.Account(), s.Room(1000), s.Room(1001))
	}
	for _, name := range []string{"$G", "B"} {
		if _, err := clients[name].Stream(ctx, "S"); !errors.Is(err, jetstream.ErrStreamNotFound) {
			t.Errorf("%s sees the stream of A: %v", name, err)
		}
	}
	for name, want := range map[string]error{"A": api.ErrMaximumStreamsLimit, "C": api.ErrNotEnabledForAccount, "nobody": api.ErrNotEnabledForAccount} {
		if _, err := n.e.EnsureStreamOf(name, api.StreamConfig{Name: "T"}); !errors.Is(err, want) {
			t.Errorf("another stream of %s: %v, want %v", name, err, want)
		}
	}
}

func TestLimitsOfAccounts(t *testing.T) {
	ctx := testContext(t)
	limits := AccountLimits{MaxStore: 10_000, MaxMemory: 5000, MaxStreams: 2, MaxConsumers: 1, MaxStoreStream: 8000, NeedMaxBytes: true}
	n, clients := startTenants(t, t.TempDir(), limits)
	js := clients["A"]
	file := func(name string, size int64) error {
		_, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: []string{name}, MaxBytes: size})
		return err
	}
	code := func(err error) int {
		if e, ok := errors.AsType[*jetstream.APIError](err); ok {
			return int(e.ErrorCode)
		}
		return 0
	}
	for _, tt := range []struct {
		name string
		size int64
		want int
	}{{"none", 0, 10113}, {"large", 9000, 10122}, {"one", 8000, 0}, {"more", 3000, 10047}, {"two", 2000, 0}, {"three", 1, 10027}} {
		if err := file(tt.name, tt.size); code(err) != tt.want || (err == nil) != (tt.want == 0) {
			t.Errorf("%s of %d: %v, want %d", tt.name, tt.size, err, tt.want)
		}
	}
	if _, err := js.UpdateStream(ctx, jetstream.StreamConfig{Name: "two", Subjects: []string{"two"}, MaxBytes: 2001}); code(err) != 10047 {
		t.Errorf("an edit beyond the limit: %v", err)
	}
	if _, err := js.CreateConsumer(ctx, "one", jetstream.ConsumerConfig{Durable: "a"}); err != nil {
		t.Error(err)
	}
	if _, err := js.CreateConsumer(ctx, "one", jetstream.ConsumerConfig{Durable: "b"}); code(err) != 10026 {
		t.Errorf("a consumer too many: %v", err)
	}
	for range 9 {
		_, _ = js.Publish(ctx, "one", make([]byte, 700))
	}
	n.e.SetAccounts(map[string]AccountLimits{"A": {MaxStore: 7000}, "B": {}})
	if _, err := js.Publish(ctx, "two", make([]byte, 1000)); code(err) != 10002 {
		t.Errorf("a message beyond the limit: %v", err)
	}
	n.e.SetAccounts(map[string]AccountLimits{"A": limits, "B": {}})
	info := must(js.AccountInfo(ctx))
	if info.Store == 0 || info.Store > 10_000 || info.Limits.MaxStore != 10_000 || info.Limits.MaxStreams != 2 || !info.Limits.MaxBytesRequired {
		t.Errorf("%+v", info)
	}
	if other := must(clients["B"].AccountInfo(ctx)); other.Store != 0 || other.Limits.MaxStore != -1 {
		t.Errorf("B has %+v", other)
	}
	createStream(t, clients["B"], jetstream.StreamConfig{Name: "one", Subjects: []string{"one"}}) // account B does not have A's limits, so it may create a stream without max_bytes
}

// startSharing starts a node on which account A shares its JetStream with C, which has none.
func startSharing(t *testing.T, bo broker.Options) (connect func(user string) (*nats.Conn, jetstream.JetStream)) {
	t.Helper()
	service := func(subject string) accounts.Export {
		return accounts.Export{Service: true, Subject: subject, Answers: accounts.Stream}
	}
	bo.Host, bo.Port = "127.0.0.1", -1
	bo.Users = []broker.User{{Name: "A", Password: "p", Account: "A"}, {Name: "C", Password: "p", Account: "C"}}
	bo.Accounts = []broker.AccountOptions{
		{Name: "A", Exports: []accounts.Export{service("$JS.API.>"), service("$JS.ACK.>"), service("s.>"), {Subject: "push.*"}}},
		{Name: "C", Imports: []accounts.Import{
			{Service: true, Account: "A", Subject: "$JS.API.>"},
			{Service: true, Account: "A", Subject: "$JS.ACK.>"},
			{Service: true, Account: "A", Subject: "s.>"},
			{Account: "A", Subject: "push.*", To: "line.*"},
			{Account: "A", Subject: "push.1"},
		}},
	}
	n := startNodeOn(t, t.TempDir(), bo, func(o *Options) { o.Accounts = map[string]AccountLimits{"A": {}} })
	n.srv.EachAccount(n.e.RegisterAccount)
	return func(user string) (*nats.Conn, jetstream.JetStream) {
		nc, err := nats.Connect(n.srv.ClientURL(), nats.UserInfo(user, "p"), nats.Timeout(testwait.Patience))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(nc.Close)
		return nc, must(jetstream.New(nc, jetstream.WithDefaultTimeout(testwait.Patience)))
	}
}

// Clients of an account without JetStream can use the JetStream of another account, if that account
// exports its API.
func TestJetStreamOfAnotherAccount(t *testing.T) {
	ctx := testContext(t)
	connect := startSharing(t, broker.Options{})
	_, js := connect("C")
	s := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
	texts := []string{"first", "", "last"}
	for _, text := range texts {
		must(js.Publish(ctx, "s.1", []byte(text)))
	}
	c := must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckExplicitPolicy}))
	for i, want := range texts {
		m, err := c.Next(jetstream.FetchMaxWait(testwait.Patience))
		if err != nil {
			t.Fatal(err)
		}
		if m.Subject() != "s.1" || string(m.Data()) != want || len(m.Headers()) > 0 {
			t.Errorf("message %d is %q %v %q, want %q", i, m.Subject(), m.Headers(), m.Data(), want)
		}
		if err := m.DoubleAck(ctx); err != nil {
			t.Fatal(err)
		}
	}
	batch := must(must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{AckPolicy: jetstream.AckNonePolicy})).Fetch(len(texts), jetstream.FetchMaxWait(testwait.Patience)))
	got := 0
	for range batch.Messages() {
		got++
	}
	if got != len(texts) || batch.Error() != nil {
		t.Errorf("one request gets %d messages, %v, want %d", got, batch.Error(), len(texts))
	}

	// Messages are not delivered to the pull request of a client that has left.
	left, away := connect("C")
	must(must(away.Stream(ctx, "S")).CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "N", AckPolicy: jetstream.AckNonePolicy, DeliverPolicy: jetstream.DeliverNewPolicy}))
	if err := left.PublishRequest("$JS.API.CONSUMER.MSG.NEXT.S.N", "inbox", []byte(`{"batch":5,"expires":60000000000}`)); err != nil {
		t.Fatal(err)
	}
	left.Close()
	must(js.Publish(ctx, "s.1", []byte("kept")))
	if m, err := must(s.Consumer(ctx, "N")).Next(jetstream.FetchMaxWait(testwait.Patience)); err != nil || string(m.Data()) != "kept" {
		t.Errorf("after a client has left: %v", err)
	}

	// A push consumer in account A delivers to account C, which imports the deliver subject, while
	// C has a subscriber.
	nc, _ := connect("C")
	legacy := must(nc.JetStream())
	must(legacy.AddConsumer("S", &nats.ConsumerConfig{Durable: "P", DeliverSubject: "push.1", DeliverPolicy: nats.DeliverAllPolicy, AckPolicy: nats.AckNonePolicy}))
	for _, all := range [][]string{{"first", "", "last", "kept"}, {"more"}} {
		sub := must(nc.SubscribeSync("line.1"))
		for _, want := range all {
			m, err := sub.NextMsg(testwait.Patience)
			if err != nil {
				t.Fatal(err)
			}
			if m.Subject != "s.1" || string(m.Data) != want {
				t.Errorf("pushed %q %q, want %q", m.Subject, m.Data, want)
			}
		}
		if err := sub.Unsubscribe(); err != nil {
			t.Fatal(err)
		}
		for end := time.Now().Add(testwait.Patience); must(legacy.ConsumerInfo("S", "P")).PushBound; {
			if time.Now().After(end) {
				t.Fatal("a consumer delivers to nobody")
			}
		}
		must(js.Publish(ctx, "s.1", []byte("more")))
	}
}

// A client consumes from two streams of the same name, one in its own account and one in another.
// Each acknowledgement reaches only the stream that delivered the message.
func TestAcknowledgementsForTwoAccounts(t *testing.T) {
	ctx := testContext(t)
	export := []accounts.Export{{Service: true, Subject: "$JS.API.>", Answers: accounts.Stream}, {Service: true, Subject: "$JS.ACK.>"}}
	bo := broker.Options{
		Host: "127.0.0.1", Port: -1,
		Users: []broker.User{{Name: "A", Password: "p", Account: "A"}, {Name: "B", Password: "p", Account: "B"}},
		Accounts: []broker.AccountOptions{
			{Name: "A", Exports: export},
			{Name: "B", Imports: []accounts.Import{
				{Service: true, Account: "A", Subject: "$JS.API.>", To: "A.API.>"}, {Service: true, Account: "A", Subject: "$JS.ACK.>"},
			}},
		},
	}
	n := startNodeOn(t, t.TempDir(), bo, func(o *Options) { o.Accounts = map[string]AccountLimits{"A": {}, "B": {}} })
	n.srv.EachAccount(n.e.RegisterAccount)
	connect := func(user string) *nats.Conn {
		nc, err := nats.Connect(n.srv.ClientURL(), nats.UserInfo(user, "p"), nats.Timeout(testwait.Patience))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(nc.Close)
		return nc
	}
	a, b := connect("A"), connect("B")
	own := map[string]jetstream.JetStream{"A": must(jetstream.New(a)), "B": must(jetstream.New(b))}
	seen := map[string]jetstream.Consumer{"A": nil, "B": nil} // the consumer of each account's stream, as accessed by the client of account B
	for name, js := range own {
		createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, Retention: jetstream.WorkQueuePolicy})
		must(js.CreateConsumer(ctx, "S", jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckExplicitPolicy}))
		for range 2 {
			must(js.Publish(ctx, "s", []byte(name)))
		}
	}
	seen["A"] = must(must(jetstream.NewWithAPIPrefix(b, "A.API")).Consumer(ctx, "S", "C"))
	seen["B"] = must(own["B"].Consumer(ctx, "S", "C"))
	msgs := map[string][]jetstream.Msg{}
	for name, c := range seen {
		for range 2 {
			m := must(c.Next(jetstream.FetchMaxWait(testwait.Patience)))
			if string(m.Data()) != name {
				t.Errorf("%s delivers a message of %s", name, m.Data())
			}
			msgs[name] = append(msgs[name], m)
		}
	}
	for name, i := range map[string]int{"A": 0, "B": 1} {
		if err := msgs[name][i].DoubleAck(ctx); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]uint64{"A": 2, "B": 1} {
		state := must(own[name].Stream(ctx, "S")).CachedInfo().State
		if state.Msgs != 1 || state.FirstSeq != want {
			t.Errorf("%s has %+v, want message %d only", name, state, want)
		}
	}
}

// Log messages name a stream's account.
func TestLogNamesAccounts(t *testing.T) {
	n, clients := startTenants(t, t.TempDir(), AccountLimits{})
	createStream(t, clients["A"], jetstream.StreamConfig{Name: "S"})
	createStream(t, clients["$G"], jetstream.StreamConfig{Name: "S"})
	n.stop()
	if err := os.Remove(filepath.Join(n.dir, "meta.db")); err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	startNodeOn(t, n.dir, broker.Options{NoListen: true}, func(o *Options) { o.Log = slog.New(slog.NewTextHandler(&log, nil)) }).stop()
	for _, want := range []string{" stream=A/S ", " stream=S "} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("%q is not in the log:\n%s", want, log.String())
		}
	}
}

// A large response from another account arrives at the pace at which the client reads.
func TestMuchFromAnotherAccount(t *testing.T) {
	ctx := testContext(t)
	connect := startSharing(t, broker.Options{MaxPending: 1 << 20, MaxPayload: 100_000})
	_, js := connect("A")
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	const msgs = 100
	for range msgs {
		must(js.PublishAsync("s", make([]byte, 90_000)))
		if js.PublishAsyncPending() > 5 {
			<-js.PublishAsyncComplete()
		}
	}
	<-js.PublishAsyncComplete()
	must(js.CreateConsumer(ctx, "S", jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckNonePolicy}))
	nc, js := connect("C")
	batch := must(must(js.Consumer(ctx, "S", "C")).Fetch(msgs, jetstream.FetchMaxWait(testwait.Patience)))
	got := 0
	for range batch.Messages() {
		got++
	}
	if got != msgs || batch.Error() != nil {
		t.Errorf("%d of %d messages, %v", got, msgs, batch.Error())
	}
	sub := must(nc.SubscribeSync("push.1"))
	must(must(nc.JetStream()).AddConsumer("S", &nats.ConsumerConfig{Durable: "P", DeliverSubject: "push.1", AckPolicy: nats.AckNonePolicy}))
	for got = range msgs {
		if _, err := sub.NextMsg(testwait.Patience); err != nil {
			t.Fatalf("%d of %d messages pushed, %v", got, msgs, err)
		}
	}
}
