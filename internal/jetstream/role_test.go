package jetstream

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
)

// A stream that stops serving keeps its messages, its consumers and their delivery state, and
// continues with them when it serves again.
func TestRole(t *testing.T) {
	n := startNode(t, t.TempDir())
	nc, js := n.connect()
	ctx := testContext(t)
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, Retention: jetstream.InterestPolicy})
	c := must(js.CreateConsumer(ctx, "S", jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckExplicitPolicy, AckWait: time.Hour}))
	publish := func() { must(js.Publish(ctx, "s", nil)) }
	publish()
	publish()
	first := must(c.Next())
	if err := first.DoubleAck(ctx); err != nil {
		t.Fatal(err)
	}
	second := must(c.Next())
	s, _ := n.e.Stream("S")
	for range 3 {
		waiting := must(nc.SubscribeSync(nats.NewInbox()))
		if err := errors.Join(nc.PublishRequest("$JS.API.CONSUMER.MSG.NEXT.S.C", waiting.Subject, []byte(`{"batch":1,"expires":60000000000}`)), nc.Flush()); err != nil {
			t.Fatal(err)
		}
		testwait.Until(t, "the request waits", func() bool { return s.consumerInfo("C").NumWaiting == 1 })
		s.Follow()
		if m := must(waiting.NextMsg(testwait.Patience)); m.Header.Get("Status") != "409" {
			t.Errorf("who waits is told %v", m.Header)
		}
		if _, err := nc.Request("s", nil, testwait.Patience); !errors.Is(err, nats.ErrNoResponders) {
			t.Errorf("published: %v, want nobody to answer", err)
		}
		if _, err := js.Stream(ctx, "S"); err == nil || !strings.Contains(err.Error(), "10008") {
			t.Errorf("asked for: %v, want error 10008", err)
		}
		if err := s.Lead(); err != nil {
			t.Fatal(err)
		}
	}
	if info := must(c.Info(ctx)); info.NumAckPending != 1 || info.AckFloor.Stream != 1 {
		t.Errorf("%d messages await their acknowledgement, the floor is %d", info.NumAckPending, info.AckFloor.Stream)
	}
	if err := second.DoubleAck(ctx); err != nil {
		t.Fatal(err)
	}
	publish()
	if m := must(must(c.Next()).Metadata()); m.Sequence.Stream != 3 {
		t.Errorf("delivered %d, want 3", m.Sequence.Stream)
	}
}

// A ConsumerState record is proposed in one leadership term and applied in a later one. It must
// still result in a working consumer.
func TestStateOfEarlierTerm(t *testing.T) {
	n := startNode(t, t.TempDir())
	_, js := n.connect()
	ctx := testContext(t)
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	c := must(js.CreateConsumer(ctx, "S", jetstream.ConsumerConfig{Durable: "C", MemoryStorage: true}))
	must(js.Publish(ctx, "s", nil))
	s := must2(n.e.Stream("S"))
	s.replica.Lock()
	rec := (&command.ConsumerState{Name: "C", State: s.replica.Consumers.Get("C").Machine.Snapshot()}).Append(nil)
	s.replica.Unlock()
	s.Follow()
	if err := s.Lead(); err != nil {
		t.Fatal(err)
	}
	must(s.propose(rec))
	if _, err := c.Next(jetstream.FetchMaxWait(testwait.Patience)); err != nil {
		t.Error(err)
	}
}

// forgetful is a log that loses proposals, like a deposed leader.
type forgetful struct {
	ordering.Log
	fate atomic.Int32 // the proposal.Fate with which the next proposals are lost; if negative, they are committed normally
}

func (p *forgetful) lose(tag any) bool {
	f := p.fate.Load()
	if f >= 0 {
		go proposal.Lose(tag, proposal.Fate(f))
	}
	return f >= 0
}

func (p *forgetful) Propose(g storage.GroupID, tag any, parts ...[]byte) error {
	if p.lose(tag) {
		return nil
	}
	return p.Log.Propose(g, tag, parts...)
}

func (p *forgetful) ProposeUrgent(g storage.GroupID, tag any, parts ...[]byte) error {
	if p.lose(tag) {
		return nil
	}
	return p.Log.ProposeUrgent(g, tag, parts...)
}

// No caller waits forever for a lost proposal. An error response always means that the proposal had
// no effect, and a publisher gets no response if the outcome is unknown.
func TestLostProposals(t *testing.T) { bubble.Test(t, testLostProposals) }

func testLostProposals(t *testing.T) {
	p := &forgetful{}
	p.fate.Store(-1)
	n := startInProcess(t, t.TempDir(), through(p, &p.Log))
	nc, js := n.connect()
	if _, err := n.e.EnsureStream(api.StreamConfig{Name: "S", Subjects: []string{"s"}, AllowBatchPublish: true}); err != nil {
		t.Fatal(err)
	}
	ask := func(subject, reply string) string {
		t.Helper()
		sub := must(nc.SubscribeSync(reply))
		defer sub.Unsubscribe()
		if err := errors.Join(nc.PublishRequest(subject, reply, nil), nc.FlushWithContext(testContext(t))); err != nil {
			t.Fatal(err)
		}
		// Some requests get no response, so wait only briefly.
		m, err := nextMsg(sub, 200*time.Millisecond)
		if err != nil {
			return ""
		}
		return string(m.Data)
	}
	fast := 0
	for f, want := range map[proposal.Fate]string{proposal.NotTaken: "10008", proposal.Unknown: ""} {
		p.fate.Store(int32(f))
		for _, subject := range []string{"s", "$JS.API.STREAM.PURGE.S"} {
			if got := ask(subject, nats.NewInbox()); want == "" && got != "" || !strings.Contains(got, want) {
				t.Errorf("fate %d: %s is answered %q, want %q", f, subject, got, want)
			}
		}
		fast++
		if got := ask("s", fmt.Sprintf("fast.b%d.10.fail.1.2.$FI", fast)); want == "" && strings.Contains(got, `"seq":1,"batch"`) {
			t.Errorf("fate %d: a batch is answered %q", f, got)
		}
	}
	p.fate.Store(-1)
	if ack := must(js.Publish(testContext(t), "s", nil)); ack.Sequence != 1 {
		t.Errorf("the next one has sequence %d, want 1", ack.Sequence)
	}
}

// Deleting a stream ends the waiting pull requests of its consumers, whether or not they write
// their state to the log.
func TestDeleteEndsPulls(t *testing.T) {
	n := startNode(t, t.TempDir())
	nc, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	waiting := must(nc.SubscribeSync("pulls.*"))
	for name, memory := range map[string]bool{"LOGGED": false, "UNLOGGED": true} {
		c := must(js.CreateConsumer(testContext(t), "S", jetstream.ConsumerConfig{Durable: name, MemoryStorage: memory}))
		if err := nc.PublishRequest("$JS.API.CONSUMER.MSG.NEXT.S."+name, "pulls."+name, nil); err != nil {
			t.Fatal(err)
		}
		testwait.Until(t, "the request waits", func() bool { return must(c.Info(testContext(t))).NumWaiting == 1 })
	}
	if err := js.DeleteStream(testContext(t), "S"); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if m := must(waiting.NextMsg(testwait.Patience)); m.Header.Get("Description") != "Consumer Deleted" {
			t.Errorf("%s gets %v", m.Subject, m.Header)
		}
	}
}
