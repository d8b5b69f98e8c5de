package jetstream

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/batch"
	"petiole/internal/testkit/testwait"
)

// An unknown field is refused, because ignoring it would change the request. For example, a purge
// with a misspelled filter would remove all messages.
func TestUnknownFieldsAreRefused(t *testing.T) {
	n := startNode(t, t.TempDir())
	nc, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 3)
	for _, op := range []string{
		"STREAM.PURGE.S", "STREAM.INFO.S", "STREAM.NAMES", "STREAM.LIST", "STREAM.MSG.GET.S", "STREAM.MSG.DELETE.S",
		"STREAM.CREATE.X", "STREAM.UPDATE.S", "CONSUMER.NAMES.S", "CONSUMER.LIST.S", "CONSUMER.CREATE.S", "CONSUMER.PAUSE.S.c",
	} {
		if a, raw := ask(t, nc, op, `{"fitler":"s.a.1"}`); a.Error == nil || a.Error.ErrCode != 10025 || !strings.Contains(a.Error.Description, `unknown field "fitler"`) {
			t.Errorf("%s: %s", op, raw)
		}
	}
	for _, op := range []string{"STREAM.INFO.S", "STREAM.NAMES", "STREAM.LIST", "CONSUMER.NAMES.S", "CONSUMER.LIST.S"} {
		if a, raw := ask(t, nc, op, "hello"); a.Error != nil {
			t.Errorf("%s with a body that is no document: %s", op, raw)
		}
	}
	for _, body := range []string{"hello", `{"seq":1} {"seq":9}`} {
		if a, raw := ask(t, nc, "STREAM.PURGE.S", body); a.Error == nil || a.Error.ErrCode != 10025 {
			t.Errorf("purge with %s: %s", body, raw)
		}
	}
	if a, raw := ask(t, nc, "STREAM.CREATE.P", `{"name":"P","subjects":["p"],"pedantic":false}`); a.Error != nil {
		t.Errorf("%s", raw)
	}
	if st := must2(n.e.Stream("S")).State(); st.Msgs != 3 {
		t.Errorf("%d messages are left of 3", st.Msgs)
	}
}

// A duplicate is reported as a duplicate even when the store is full.
func TestDuplicateWhenTheStoreIsFull(t *testing.T) {
	for _, kind := range []jetstream.StorageType{jetstream.FileStorage, jetstream.MemoryStorage} {
		t.Run(kind.String(), func(t *testing.T) {
			n := startNode(t, t.TempDir())
			_, js := n.connect()
			ctx := testContext(t)
			createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, Storage: kind, Duplicates: time.Hour})
			must(js.Publish(ctx, "s", nil, jetstream.WithMsgID("1")))
			n.e.SetLimits(1, 1)
			if ack, err := js.Publish(ctx, "s", nil, jetstream.WithMsgID("1")); err != nil || !ack.Duplicate || ack.Sequence != 1 {
				t.Errorf("%+v, %v", ack, err)
			}
			if _, err := js.Publish(ctx, "s", nil, jetstream.WithMsgID("2")); err == nil || !strings.Contains(err.Error(), "10023") {
				t.Errorf("another one: %v", err)
			}
		})
	}
}

// A batch with too many messages is refused in the response to its last message.
func TestBatchOfTooMany(t *testing.T) {
	n := startNode(t, t.TempDir())
	nc, _ := n.connect()
	if a, raw := ask(t, nc, "STREAM.CREATE.S", `{"name":"S","subjects":["s"],"allow_atomic":true}`); a.Error != nil {
		t.Fatalf("%s", raw)
	}
	for _, c := range []struct {
		msgs int
		want string
	}{{batch.MaxMessages, `"count":1000`}, {batch.MaxMessages + 1, `"err_code":10199`}} {
		for seq := 1; seq <= c.msgs+1; seq++ {
			m := nats.NewMsg("s")
			m.Header.Set("Nats-Batch-Id", "b")
			m.Header.Set("Nats-Batch-Sequence", fmt.Sprint(seq))
			if seq <= c.msgs {
				if err := nc.PublishMsg(m); err != nil {
					t.Fatal(err)
				}
				continue
			}
			m.Header.Set("Nats-Batch-Commit", "eob")
			if r := must(nc.RequestMsg(m, testwait.Patience)); !strings.Contains(string(r.Data), c.want) {
				t.Errorf("%d messages: %s, want %s", c.msgs, r.Data, c.want)
			}
		}
	}
	last := must(must2(n.e.Stream("S")).replica.Store.Load(batch.MaxMessages))
	if !strings.Contains(string(last.Header), "Nats-Batch-Commit: 1\r\n") {
		t.Errorf("the last message of the batch: %q", last.Header)
	}
}

// A sealed stream refuses an atomic batch as soon as the batch's first message arrives.
func TestBatchToSealed(t *testing.T) {
	n := startNode(t, t.TempDir())
	nc, _ := n.connect()
	for _, op := range []string{"CREATE", "UPDATE"} {
		sealed := fmt.Sprint(op == "UPDATE")
		if a, raw := ask(t, nc, "STREAM."+op+".S", `{"name":"S","subjects":["s"],"allow_atomic":true,"sealed":`+sealed+`}`); a.Error != nil {
			t.Fatalf("%s", raw)
		}
	}
	m := nats.NewMsg("s")
	m.Header = nats.Header{"Nats-Batch-Id": {"b"}, "Nats-Batch-Sequence": {"1"}}
	if r := must(nc.RequestMsg(m, testwait.Patience)); !strings.Contains(string(r.Data), `"err_code":10109`) {
		t.Errorf("%q, want error 10109", r.Data)
	}
}

// Republishing from ">" to ">" is not a cycle if a transform changes the subjects. A message that a
// limit removes at once is still republished.
func TestRepublishAsTransformed(t *testing.T) {
	n := startNode(t, t.TempDir())
	nc, _ := n.connect()
	for _, c := range []struct {
		cfg  string
		code uint16
	}{
		{`{"name":"S","subjects":["a.b.>"],"max_bytes":10,"subject_transform":{"src":"a.b.>","dest":"c.d.>"},"republish":{"src":">","dest":">"}}`, 0},
		{`{"name":"T","subjects":["t.>"],"subject_transform":{"src":"t.x.>","dest":"u.>"},"republish":{"src":">","dest":">"}}`, 10052},
		{`{"name":"T","subjects":["t.>"],"subject_transform":{"src":"t.>","dest":"t.>"},"republish":{"src":">","dest":">"}}`, 10052},
		{`{"name":"T","subjects":["t.*"],"subject_transform":{"src":"t.*","dest":"u.{{left(1,1)}}.{{random(9)}}"},"republish":{"src":"u.*.*","dest":"v.{{right(1,1)}}.{{splitfromleft(2,1)}}"}}`, 0},
	} {
		a, raw := ask(t, nc, "STREAM.CREATE."+c.cfg[9:10], c.cfg)
		if c.code == 0 && a.Error != nil || c.code != 0 && (a.Error == nil || a.Error.ErrCode != c.code) {
			t.Errorf("%s: %s", c.cfg, raw)
		}
	}
	sub := must(nc.SubscribeSync("c.d.>"))
	must(nc.Request("a.b.x", []byte("more than the stream holds"), testwait.Patience))
	if m := must(sub.NextMsg(testwait.Patience)); m.Subject != "c.d.x" || m.Header.Get("Nats-Subject") != "c.d.x" {
		t.Errorf("%+v", m)
	}
}
