package jetstream

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/testwait"
)

// Abandoned batches cause advisories, with the same reasons as in nats-server.
func TestBatchEvents(t *testing.T) {
	n := startNode(t, t.TempDir())
	nc, _ := n.connect()
	if a, raw := ask(t, nc, "STREAM.CREATE.S", `{"name":"S","subjects":["s"],"allow_atomic":true}`); a.Error != nil {
		t.Fatalf("%s", raw)
	}
	events := must(nc.SubscribeSync(api.BatchAbandonedSubject + ".S"))
	send := func(id string, seq int, more ...string) string {
		t.Helper()
		m := &nats.Msg{Subject: "s", Header: nats.Header{"Nats-Batch-Id": {id}, "Nats-Batch-Sequence": {fmt.Sprint(seq)}}}
		for i := 0; i < len(more); i += 2 {
			m.Header[more[i]] = []string{more[i+1]}
		}
		return string(must(nc.RequestMsg(m, testwait.Patience)).Data)
	}
	for _, c := range []struct {
		seq    int
		header []string
		code   int
		reason string
	}{
		{3, nil, 10176, api.BatchIncomplete},
		{2, []string{"Nats-Required-Api-Level", "99"}, 10185, api.BatchUnsupported},
	} {
		send(c.reason, 1, "Nats-Required-Api-Level", "2")
		if got := send(c.reason, c.seq, c.header...); !strings.Contains(got, fmt.Sprintf(`"err_code":%d`, c.code)) {
			t.Errorf("%s: %s", c.reason, got)
		}
		var e api.BatchEvent
		if err := json.Unmarshal(must(events.NextMsg(testwait.Patience)).Data, &e); err != nil {
			t.Fatal(err)
		}
		if e.Type != api.BatchAbandonedType || e.Stream != "S" || e.Batch != c.reason || e.Reason != c.reason {
			t.Errorf("%+v, want the reason %q", e, c.reason)
		}
	}
}

// The messages of a batch are republished in their order.
func TestBatchIsRepublished(t *testing.T) {
	n := startNode(t, t.TempDir())
	nc, _ := n.connect()
	for _, kind := range []string{"file", "memory"} {
		cfg := `{"name":"S","subjects":["s.*"],"allow_atomic":true,"republish":{"src":"s.*","dest":"r.{{wildcard(1)}}"},"storage":"` + kind + `"}`
		if a, raw := ask(t, nc, "STREAM.CREATE.S", cfg); a.Error != nil {
			t.Fatalf("%s", raw)
		}
		sub := must(nc.SubscribeSync("r.*"))
		for seq, subject := range []string{"s.a", "s.b", "s.a"} {
			m := &nats.Msg{Subject: subject, Header: nats.Header{"Nats-Batch-Id": {"b"}, "Nats-Batch-Sequence": {fmt.Sprint(seq + 1)}}}
			if seq == 2 {
				m.Header["Nats-Batch-Commit"] = []string{"1"}
			}
			must(nc.RequestMsg(m, testwait.Patience))
		}
		for _, want := range []string{"r.a 1 0", "r.b 2 0", "r.a 3 1"} {
			m := must(sub.NextMsg(testwait.Patience))
			if got := m.Subject + " " + m.Header.Get("Nats-Sequence") + " " + m.Header.Get("Nats-Last-Sequence"); got != want {
				t.Errorf("%s: %s, want %s", kind, got, want)
			}
		}
		_ = sub.Unsubscribe()
		ask(t, nc, "STREAM.DELETE.S", "")
	}
}

// sendBatch publishes a batch with payloads of the given sizes, and returns the response to its
// commit. The header lines in last are added to the last message.
func sendBatch(t *testing.T, nc *nats.Conn, subject string, sizes []int, last ...string) string {
	t.Helper()
	var answer *nats.Msg
	for i, size := range sizes {
		m := &nats.Msg{Subject: subject, Data: make([]byte, size), Header: nats.Header{"Nats-Batch-Id": {"b"}, "Nats-Batch-Sequence": {fmt.Sprint(i + 1)}}}
		if i == len(sizes)-1 {
			m.Header.Set("Nats-Batch-Commit", "1")
			for k := 0; k < len(last); k += 2 {
				m.Header.Set(last[k], last[k+1])
			}
		}
		answer = must(nc.RequestMsg(m, testwait.Patience))
	}
	return string(answer.Data)
}

// The server's storage limit applies to the total size of an atomic batch. A refused batch stores
// nothing, and a retry of it is not treated as a duplicate.
func TestBatchQuota(t *testing.T) {
	const limit, part = 100_000, 15_000
	for _, kind := range []string{"file", "memory"} {
		runInBubble(t, kind, func(t *testing.T) {
			n := startInProcess(t, t.TempDir(), func(o *Options) { o.MaxMemory, o.MaxStore = limit, limit })
			nc, _ := n.connect()
			for _, cfg := range []string{`"S","allow_atomic":true`, `"PLAIN"`} {
				name := strings.Split(cfg, `"`)[1]
				if a, raw := ask(t, nc, "STREAM.CREATE."+name, `{"name":`+cfg+`,"storage":"`+kind+`"}`); a.Error != nil {
					t.Fatalf("%s", raw)
				}
				must(nc.RequestMsg(&nats.Msg{Subject: name, Data: make([]byte, part), Header: nats.Header{"Nats-Msg-Id": {"known"}}}, testwait.Patience))
			}
			for _, c := range []struct {
				name, subject string
				sizes         []int
				last          []string
			}{
				{"each message fits", "S", slices.Repeat([]int{part}, 5), nil},
				{"refused long before the commit", "S", slices.Repeat([]int{part}, 20), nil},
				{"empty messages", "S", make([]int, 900), nil},
				{"known id", "S", []int{1, limit}, []string{"Nats-Msg-Id", "known"}},
				{"known id without batches", "PLAIN", []int{limit}, []string{"Nats-Msg-Id", "known"}},
			} {
				if got := sendBatch(t, nc, c.subject, c.sizes, c.last...); !strings.Contains(got, `"err_code":10023`) {
					t.Errorf("%s: %s", c.name, got)
				}
			}
			if got := sendBatch(t, nc, "S", slices.Repeat([]int{part}, 4)); !strings.Contains(got, `"seq":5,`) {
				t.Errorf("a batch that fits: %s", got)
			}
		})
	}
}
