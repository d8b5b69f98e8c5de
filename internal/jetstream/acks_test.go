package jetstream

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/space"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/storage/wal"
)

// However fast a client sends acknowledgements, only a bounded number of their log records queue
// ahead of a publish.
func TestAcknowledgementsWait(t *testing.T) {
	n := startNode(t, t.TempDir())
	nc, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "QUEUE", Subjects: []string{"queue"}, Retention: jetstream.WorkQueuePolicy})
	const msgs = 4 * ackBacklog
	for range msgs {
		must(js.PublishAsync("queue", nil, jetstream.WithStallWait(testwait.Patience))) // allow a long stall, because the test machine may be busy
	}
	<-js.PublishAsyncComplete()
	c := must(js.CreateConsumer(context.Background(), "QUEUE", jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: -1}))
	batch := must(c.Fetch(msgs, jetstream.FetchMaxWait(testwait.Patience)))
	var got []jetstream.Msg
	for m := range batch.Messages() {
		got = append(got, m)
	}
	if len(got) != msgs {
		t.Fatalf("%d messages of %d: %v", len(got), msgs, batch.Error())
	}
	testwait.Until(t, "deliveries applied", func() bool { return n.e.order.Backlog() == 0 })

	if err := nc.FlushTimeout(testwait.Patience); err != nil {
		t.Fatal(err)
	}
	s := must2(n.e.Stream("QUEUE"))
	n.e.applier.mu.Lock() // blocks the applier
	// Start a commit now, which blocks on the applier's lock that the test holds. Otherwise the
	// client's read loop would commit its first acknowledgement itself, block there, and read no
	// further acknowledgements.
	if err := n.e.order.Propose(s.replica.Group, nil, (&command.DeleteMsg{Seq: msgs + 1}).AppendTo(nil)); err != nil {
		t.Error(err)
	}
	n.e.Kick()
	for _, m := range got {
		if err := m.Ack(); err != nil {
			t.Error(err)
		}
	}
	testwait.Until(t, "acknowledgements under way", func() bool { return n.e.order.Backlog() > ackBacklog })
	time.Sleep(100 * time.Millisecond) // if acknowledgements were not throttled, more of their records would arrive during this pause
	waiting := n.e.order.Backlog()
	n.e.applier.mu.Unlock()
	if waiting > ackBacklog+64+1 {
		t.Errorf("%d records wait to be applied, want %d and a few at most", waiting, ackBacklog)
	}
	if err := nc.FlushTimeout(testwait.Patience); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, fmt.Sprint("all acknowledged, of ", msgs), func() bool { return s.State().Msgs == 0 })
}

// A message is removed after it was delivered to a client, but before the log record of that
// delivery is applied. The consumer's durable state must not list the message as awaiting an
// acknowledgement.
func TestRemovedWhileDelivered(t *testing.T) {
	ctx := testContext(t)
	n := startNode(t, t.TempDir())
	nc, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	c := must(js.CreateConsumer(ctx, "S", jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckExplicitPolicy}))
	publishN(t, js, "s", 3)
	s := must2(n.e.Stream("S"))
	testwait.Until(t, "all applied", func() bool { return n.e.order.Backlog() == 0 })
	if err := nc.FlushTimeout(testwait.Patience); err != nil { // flush first, so that the client's read loop is not the goroutine that commits
		t.Fatal(err)
	}
	n.e.applier.mu.Lock()
	removed := make(chan error, 1)
	go func() {
		_, err := s.propose((&command.DeleteMsg{Seq: 2}).AppendTo(nil))
		removed <- err
	}()
	testwait.Until(t, "the removal is on its way", func() bool { return n.e.order.Backlog() > 0 })
	batch := must(c.Fetch(3, jetstream.FetchMaxWait(testwait.Patience)))
	var got []jetstream.Msg
	for m := range batch.Messages() {
		got = append(got, m)
	}
	n.e.applier.mu.Unlock()
	if err := <-removed; err != nil || len(got) != 3 {
		t.Fatalf("%d messages, removal: %v", len(got), err)
	}
	for _, m := range got {
		if err := m.Ack(); err != nil {
			t.Error(err)
		}
	}
	if err := errors.Join(nc.FlushTimeout(testwait.Patience), n.e.order.Commit()); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "nothing awaits an acknowledgement", func() bool {
		s.replica.Lock()
		defer s.replica.Unlock()
		in := s.replica.Consumers.Get("C").Machine.Info(time.Now())
		return in.NumAckPending == 0 && in.AckFloor.Stream == 3
	})
}

// fullProposer is a log whose ProposeLazy fails for lack of disk space while its field full is set.
type fullProposer struct {
	ordering.Log
	full    atomic.Bool
	refused atomic.Int64
}

func (p *fullProposer) ProposeLazy(g storage.GroupID, tag any, parts ...[]byte) error {
	if p.full.Load() {
		p.refused.Add(1)
		return fmt.Errorf("append: %w", wal.ErrNoSpace)
	}
	return p.Log.ProposeLazy(g, tag, parts...)
}

// Messages are acknowledged while the log has no space for the acknowledgements' records. A work
// queue removes those messages as soon as there is space again.
func TestAcknowledgedWithoutRoom(t *testing.T) {
	for _, memory := range []bool{false, true} {
		runInBubble(t, fmt.Sprintf("state of the consumer in memory %v", memory), func(t *testing.T) {
			full := &fullProposer{}
			n := startInProcess(t, t.TempDir(), through(full, &full.Log))
			nc, js := n.connect()
			createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, Retention: jetstream.WorkQueuePolicy})
			publishN(t, js, "s", 5)
			c := must(js.CreateConsumer(testContext(t), "S", jetstream.ConsumerConfig{Durable: "C", MemoryStorage: memory}))
			batch := must(c.Fetch(5))
			for i := range 5 {
				m := <-batch.Messages()
				if i == 0 {
					continue // leave the first message unacknowledged
				}
				full.full.Store(true)
				if err := m.Ack(); err != nil {
					t.Fatal(err)
				}
			}
			if err := nc.FlushWithContext(testContext(t)); err != nil {
				t.Fatal(err)
			}
			testwait.Until(t, "the log has no room for any", func() bool { return full.refused.Load() >= 4 })
			s := must2(n.e.Stream("S"))
			if got := s.State().Msgs; got != 5 {
				t.Fatalf("%d messages", got)
			}
			full.full.Store(false)
			testwait.Until(t, "they are gone", func() bool { return s.State().Msgs == 1 })
		})
	}
}

// When many acknowledgement records wait for disk space, a new event does not make the consumer
// retry all of them.
func TestManyAcknowledgedWithoutRoom(t *testing.T) { bubble.Test(t, testManyAcknowledgedWithoutRoom) }

func testManyAcknowledgedWithoutRoom(t *testing.T) {
	const msgs = 500
	full := &fullProposer{}
	n := startInProcess(t, t.TempDir(), through(full, &full.Log))
	nc, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, Retention: jetstream.WorkQueuePolicy})
	publishN(t, js, "s", msgs)
	c := must(js.CreateConsumer(testContext(t), "S", jetstream.ConsumerConfig{Durable: "C", MemoryStorage: true}))
	batch := must(c.Fetch(msgs))
	full.full.Store(true)
	for range msgs {
		if err := (<-batch.Messages()).Ack(); err != nil {
			t.Fatal(err)
		}
	}
	if err := nc.FlushWithContext(testContext(t)); err != nil {
		t.Fatal(err)
	}
	s := must2(n.e.Stream("S"))
	waiting := func() int {
		_, removals := s.serving().Delivery.Backlog()
		return removals
	}
	testwait.Until(t, "all wait", func() bool { return waiting() == msgs })
	if got := full.refused.Load(); got > msgs*msgs/10 {
		t.Errorf("%d of %d messages were tried", got, msgs)
	}
	full.full.Store(false)
	testwait.Until(t, "they are gone", func() bool { return s.State().Msgs == 0 })
}

// Once the server has confirmed an acknowledgement, it is durable. That holds even if the log had
// no space for the first attempt and the client sent the acknowledgement again.
func TestConfirmedWithoutRoom(t *testing.T) { bubble.Test(t, testConfirmedWithoutRoom) }

func testConfirmedWithoutRoom(t *testing.T) {
	dir := t.TempDir()
	full := &fullProposer{}
	n := startInProcess(t, dir, through(full, &full.Log))
	nc, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 3)
	must(js.CreateConsumer(testContext(t), "S", jetstream.ConsumerConfig{Durable: "C"}))
	c := must(js.Consumer(testContext(t), "S", "C"))
	m := must(c.Next())
	answers := must(nc.SubscribeSync("answers"))
	ack := func() {
		t.Helper()
		if err := nc.PublishRequest(m.Reply(), "answers", []byte("+ACK")); err != nil {
			t.Fatal(err)
		}
		if err := nc.FlushWithContext(testContext(t)); err != nil {
			t.Fatal(err)
		}
	}
	full.full.Store(true)
	ack()
	ack()
	if got, err := nextMsg(answers, 2*space.Retry); err == nil {
		t.Fatalf("answered without a record in the log: %q", got.Data)
	}
	full.full.Store(false)
	ack() // this acknowledgement queues behind the records that wait for space
	for range 3 {
		if _, err := nextMsg(answers, time.Minute); err != nil {
			t.Fatal(err)
		}
	}
	n.crash()
	n = startInProcess(t, dir)
	_, js = n.connect()
	info := must(must(js.Consumer(testContext(t), "S", "C")).Info(testContext(t)))
	if info.AckFloor.Stream != 1 || info.NumAckPending != 0 {
		t.Errorf("after the crash the consumer has acknowledged up to %d, awaits %d", info.AckFloor.Stream, info.NumAckPending)
	}
}

// While the log has no space, a consumer buffers only a bounded number of acknowledgements. When
// there is space again, the consumer continues where it was.
func TestRecordsWaitingAreBounded(t *testing.T) { bubble.Test(t, testRecordsWaitingAreBounded) }

func testRecordsWaitingAreBounded(t *testing.T) {
	full := &fullProposer{}
	n := startInProcess(t, t.TempDir(), through(full, &full.Log))
	nc, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 2)
	c := must(js.CreateConsumer(testContext(t), "S", jetstream.ConsumerConfig{Durable: "C"}))
	m := must(c.Next())
	full.full.Store(true)
	reply := strings.Repeat("r", 4000)
	s := must2(n.e.Stream("S"))
	waiting := func() int {
		bytes, _ := s.serving().Delivery.Backlog()
		return bytes
	}
	for range service.MaxWaiting / len(reply) * 2 {
		if err := nc.PublishRequest(m.Reply(), reply, nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := nc.FlushWithContext(testContext(t)); err != nil {
		t.Fatal(err)
	}
	if got := waiting(); got < service.MaxWaiting || got > service.MaxWaiting+2*len(reply) {
		t.Errorf("%d bytes wait, want about %d", got, service.MaxWaiting)
	}
	full.full.Store(false)
	if _, err := c.Next(jetstream.FetchMaxWait(time.Minute)); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "nothing waits", func() bool { return waiting() == 0 })
}

// A client that asks for confirmation of an acknowledgement gets "no responders" if no consumer
// accepts the acknowledgement.
func TestAcknowledgeWithoutTaker(t *testing.T) {
	n := startNode(t, t.TempDir())
	nc, js := n.connect()
	ctx := testContext(t)
	s := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publishN(t, js, "s", 2)
	confirmed := func(subject, body string, want error) {
		t.Helper()
		if _, err := nc.Request(subject, []byte(body), testwait.Patience); err != want {
			t.Errorf("%q to %s: %v, want %v", body, subject, err, want)
		}
	}
	must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "NONE", AckPolicy: jetstream.AckNonePolicy}))
	c := must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "C", AckPolicy: jetstream.AckExplicitPolicy}))
	first, second := must(c.Next()), must(c.Next())
	confirmed(first.Reply(), "+ACK", nil)
	for _, body := range []string{"", "+ACK", "-NAK", "+NXT"} {
		confirmed("$JS.ACK.S.NONE.1.1.1.1.0", body, nats.ErrNoResponders)
		confirmed("$JS.ACK.X.NONE.1.1.1.1.0", body, nats.ErrNoResponders)
	}
	if err := s.DeleteConsumer(ctx, "C"); err != nil {
		t.Fatal(err)
	}
	confirmed(second.Reply(), "+ACK", nats.ErrNoResponders)
}
