package jetstream

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
)

// TestEvents subscribes to all advisories while streams and consumers are created, used, changed
// and deleted. Order, types and subjects match nats-server's.
func TestEvents(t *testing.T) {
	n := startNode(t, t.TempDir(), func(o *Options) { o.ServerName = func() string { return "ACME" } })
	nc, js := n.connect()
	listener, _ := n.connect()
	sub, err := listener.SubscribeSync("$JS.EVENT.>")
	if err != nil {
		t.Fatal(err)
	}
	if err := listener.Flush(); err != nil {
		t.Fatal(err)
	}
	expect := func(what ...string) (last map[string]any) {
		t.Helper()
		for _, want := range what {
			m, err := sub.NextMsg(testwait.Patience)
			if err != nil {
				t.Fatalf("%s: %v", want, err)
			}
			last = nil
			if err := json.Unmarshal(m.Data, &last); err != nil {
				t.Fatal(err)
			}
			typ, _ := last["type"].(string)
			got := strings.TrimPrefix(m.Subject, "$JS.EVENT.") + " " + strings.TrimPrefix(strings.TrimPrefix(typ, "io.nats.jetstream.advisory.v1."), "io.nats.jetstream.metric.v1.")
			if got != want {
				t.Fatalf("%s comes for %s: %s", got, want, m.Data)
			}
			if id, _ := last["id"].(string); id == "" || last["timestamp"] == nil {
				t.Fatalf("neither id nor time: %s", m.Data)
			}
		}
		return last
	}
	const audit = "ADVISORY.API api_audit"
	request := func(op, body string) {
		t.Helper()
		if a, b := ask(t, nc, op, body); a.Error != nil {
			t.Fatalf("%s: %s", op, b)
		}
	}

	request("STREAM.CREATE.S", `{"name":"S","subjects":["s"],"storage":"file"}`)
	a := expect("ADVISORY.STREAM.CREATED.S stream_action", audit)
	client, _ := a["client"].(map[string]any)
	if a["server"] != "ACME" || a["subject"] != "$JS.API.STREAM.CREATE.S" || a["request"] != `{"name":"S","subjects":["s"],"storage":"file"}` ||
		!strings.Contains(a["response"].(string), `"did_create":true`) || client["host"] != "127.0.0.1" || client["acc"] != "$G" || client["lang"] != "go" {
		t.Fatalf("audit: %v", a)
	}
	request("STREAM.CREATE.S", `{"name":"S","subjects":["s"],"storage":"file"}`) // the stream already exists, so only the audit advisory is expected
	expect(audit)
	request("STREAM.UPDATE.S", `{"name":"S","subjects":["s"],"storage":"file","description":"x"}`)
	if a := expect("ADVISORY.STREAM.UPDATED.S stream_action"); a["action"] != "modify" {
		t.Fatalf("update: %v", a)
	}
	expect(audit)
	request("CONSUMER.CREATE.S.C", `{"stream_name":"S","config":{"name":"C","durable_name":"C","ack_policy":"explicit","sample_freq":"100%"}}`)
	expect("ADVISORY.CONSUMER.CREATED.S.C consumer_action", audit)

	if _, err := js.Publish(t.Context(), "s", nil); err != nil {
		t.Fatal(err)
	}
	c, err := js.Consumer(t.Context(), "S", "C")
	if err != nil {
		t.Fatal(err)
	}
	expect(audit)
	m, err := c.Next()
	if err != nil {
		t.Fatal(err)
	}
	if err := m.DoubleAck(t.Context()); err != nil {
		t.Fatal(err)
	}
	if a := expect("METRIC.CONSUMER.ACK.S.C consumer_ack"); a["ack_time"] == nil || a["deliveries"] != 1.0 || a["stream_seq"] != 1.0 {
		t.Fatalf("sample: %v", a)
	}
	request("CONSUMER.PAUSE.S.C", `{"pause_until":"2100-01-01T00:00:00Z"}`)
	if a := expect("ADVISORY.CONSUMER.PAUSE.S.C consumer_pause"); a["paused"] != true || a["pause_until"] != "2100-01-01T00:00:00Z" {
		t.Fatalf("pause: %v", a)
	}
	expect(audit)
	request("CONSUMER.PAUSE.S.C", `{"pause_until":"2100-01-01T00:00:00Z"}`) // changes nothing
	expect(audit)
	request("CONSUMER.PAUSE.S.C", "")
	if a := expect("ADVISORY.CONSUMER.PAUSE.S.C consumer_pause"); a["paused"] != false {
		t.Fatalf("end of the pause: %v", a)
	}
	expect(audit)
	request("CONSUMER.CREATE.S.P", `{"stream_name":"S","config":{"durable_name":"P","ack_policy":"explicit","priority_groups":["g"],"priority_policy":"pinned_client","pause_until":"2100-01-01T00:00:00Z"}}`)
	expect("ADVISORY.CONSUMER.CREATED.S.P consumer_action", "ADVISORY.CONSUMER.PAUSE.S.P consumer_pause", audit)

	request("CONSUMER.UNPIN.S.P", `{"group":"g","x":1}`) // no client is pinned
	expect("ADVISORY.CONSUMER.UNPINNED.S.P consumer_group_unpinned", audit)
	request("STREAM.UPDATE.S", `{"name":"S","subjects":["s"],"storage":"file","allow_atomic":true}`)
	expect("ADVISORY.STREAM.UPDATED.S stream_action", audit)
	for range 2 {
		m := nats.NewMsg("s")
		m.Header = nats.Header{"Nats-Batch-Id": {"b"}, "Nats-Batch-Sequence": {"1"}}
		if _, err := nc.RequestMsg(m, testwait.Patience); err != nil {
			t.Fatal(err)
		}
	}
	if a := expect("ADVISORY.STREAM.BATCH_ABANDONED.S stream_batch_abandoned"); a["batch"] != "b" || a["reason"] != "incomplete" {
		t.Fatalf("abandoned batch: %v", a)
	}
	request("CONSUMER.DELETE.S.C", "")
	expect("ADVISORY.CONSUMER.DELETED.S.C consumer_action", audit)
	request("STREAM.DELETE.S", "")
	expect("ADVISORY.STREAM.DELETED.S stream_action", audit)
}

// An advisory is published when a pause ends.
func TestEventAtEndOfPause(t *testing.T) { bubble.Test(t, testEventAtEndOfPause) }

func testEventAtEndOfPause(t *testing.T) {
	nc, js := startInProcess(t, t.TempDir()).connect()
	s := createStream(t, js, jetstream.StreamConfig{Name: "S"})
	sub := must(nc.SubscribeSync("$JS.EVENT.ADVISORY.CONSUMER.PAUSE.S.P"))
	until := time.Now().Add(time.Second)
	must(s.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "P", PauseUntil: &until}))
	for _, paused := range []bool{true, false} {
		event := string(must(nextMsg(sub, testwait.Patience)).Data)
		if !strings.Contains(event, fmt.Sprintf(`"paused":%t`, paused)) || time.Now().Before(until) != paused {
			t.Errorf("%v before the end: %s, want paused %t", time.Until(until), event, paused)
		}
	}
}

// TestVersionsInMetadata checks that responses show the metadata that the server adds to streams
// and consumers. When a client sends that metadata back, it must not count as a change of
// configuration.
func TestVersionsInMetadata(t *testing.T) {
	n := startNode(t, t.TempDir(), func(o *Options) { o.ServerName = func() string { return "ACME" } })
	_, js := n.connect()
	s := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, AllowMsgTTL: true, Metadata: map[string]string{"mine": "1", "_nats.ver": "9"}})
	want := map[string]string{"mine": "1", "_nats.ver": "2.15.4", "_nats.level": "5", "_nats.req.level": "1"}
	check := func(what string, got map[string]string) {
		t.Helper()
		a, _ := json.Marshal(got)
		b, _ := json.Marshal(want)
		if !slices.Equal(a, b) {
			t.Fatalf("%s: %s, want %s", what, a, b)
		}
	}
	info := s.CachedInfo()
	check("stream", info.Config.Metadata)
	if _, err := js.CreateStream(t.Context(), info.Config); err != nil {
		t.Fatalf("create again with what was shown: %v", err)
	}
	if stored := n.e.Streams()[0].Config(); len(stored.Metadata) != 1 {
		t.Fatalf("stored: %v", stored.Metadata)
	}
	if info, err := s.Info(t.Context()); err != nil || info.Cluster == nil || info.Cluster.Leader != "ACME" {
		t.Fatalf("no leader: %+v, %v", info, err)
	}
	c, err := s.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Name: "C", AckPolicy: jetstream.AckExplicitPolicy, Metadata: map[string]string{"mine": "1"}})
	if err != nil {
		t.Fatal(err)
	}
	want["_nats.req.level"] = "0"
	check("consumer", c.CachedInfo().Config.Metadata)
	if _, err := s.CreateConsumer(t.Context(), c.CachedInfo().Config); err != nil {
		t.Fatalf("create again with what was shown: %v", err)
	}
	if old := (&api.StreamConfig{AllowBatchPublish: true}).Level(); old != 4 {
		t.Fatalf("level %d of fast batches, want 4", old)
	}
}
