package jetstream

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/base/subject"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
)

// A push consumer delivers only while a subscription without wildcards matches its deliver subject.
// So two consumers that deliver into each other's streams do not fill them endlessly.
func TestPushNeedsListener(t *testing.T) {
	n := startNode(t, t.TempDir())
	nc, js := n.connect()
	ctx := testContext(t)
	for s, to := range map[string]string{"s": "t", "t": "s"} {
		createStream(t, js, jetstream.StreamConfig{Name: s, Subjects: []string{s + ".>"}})
		push := fmt.Sprintf(`{"stream_name":%q,"config":{"name":"P","durable_name":"P","ack_policy":"none","deliver_subject":%q,"deliver_group":"g"}}`, s, to+".x")
		if res := must(nc.RequestWithContext(ctx, "$JS.API.CONSUMER.CREATE."+s+".P", []byte(push))); bytes.Contains(res.Data, []byte(`"error"`)) {
			t.Fatalf("%s", res.Data)
		}
	}
	wild := must(nc.SubscribeSync("t.*"))
	other := must(nc.QueueSubscribeSync("t.x", "other"))
	publishN(t, js, "s.1", 20)
	bound := func(want bool) {
		t.Helper()
		testwait.Until(t, fmt.Sprintf("bound is %v", want), func() bool { return must2(n.e.Stream("s")).consumerInfo("P").PushBound == want })
	}
	bound(false)
	if st := must2(n.e.Stream("t")).State(); st.Msgs != 0 {
		t.Errorf("without a listener %+v", st)
	}
	sub := must(nc.QueueSubscribeSync("t.x", "g"))
	for i := range 20 {
		for _, sub := range []*nats.Subscription{sub, wild, other} {
			if m, err := sub.NextMsg(testwait.Patience); err != nil || string(m.Data) != fmt.Sprint(i) {
				t.Fatalf("message %d on %q: %v, %v", i, sub.Subject, m, err)
			}
		}
	}
	bound(true)
	if err := sub.Unsubscribe(); err != nil {
		t.Fatal(err)
	}
	bound(false)
}

// wanted models the messages that a consumer needs in an interest stream: those delivered but not
// acknowledged, and all later ones.
type wanted struct {
	filter string
	last   uint64 // the last delivered sequence
	due    map[uint64]bool
}

func (w *wanted) needs(seq uint64, subj string) bool {
	return subject.Matches(w.filter, subj) && (seq > w.last || w.due[seq])
}

// A stream with interest retention holds exactly the messages that its consumers need, across
// publishes, acknowledgements, updates, resets and restarts.
func TestInterestModel(t *testing.T) {
	for seed := range uint64(3) {
		runInBubble(t, fmt.Sprint("seed=", seed), func(t *testing.T) {
			ctx, dir, rnd := testContext(t), t.TempDir(), rand.New(rand.NewPCG(seed, 7))
			n := startInProcess(t, dir)
			nc, js := n.connect()
			createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"n.*"}, Retention: jetstream.InterestPolicy})
			held, consumers, last := map[uint64]string{}, map[string]*wanted{}, uint64(0)
			for step := range 150 {
				name := string("ABC"[rnd.IntN(3)])
				c, what := consumers[name], ""
				switch k := rnd.IntN(20); {
				case k < 8:
					last++
					held[last] = "n." + string("abc"[rnd.IntN(3)])
					what = "publish " + held[last]
					must(js.Publish(ctx, held[last], nil))
				case k < 11:
					filter := []string{"n.a", "n.b", "n.*"}[rnd.IntN(3)]
					what = name + " wants " + filter
					cfg := jetstream.ConsumerConfig{Durable: name, FilterSubject: filter, AckPolicy: jetstream.AckExplicitPolicy, AckWait: time.Hour}
					must(js.CreateOrUpdateConsumer(ctx, "S", cfg))
					if c == nil {
						c = &wanted{due: map[uint64]bool{}}
						consumers[name] = c
					}
					c.filter = filter
				case k < 16 && c != nil:
					what = name + " takes some"
					for m := range must(must(js.Consumer(ctx, "S", name)).FetchNoWait(1 + rnd.IntN(4))).Messages() {
						seq := must(m.Metadata()).Sequence.Stream
						if !subject.Matches(c.filter, m.Subject()) || seq <= c.last {
							t.Fatalf("%s got message %d on %s, after %d", name, seq, m.Subject(), c.last)
						}
						if c.last, c.due[seq] = seq, true; rnd.IntN(3) > 0 {
							if err := m.DoubleAck(ctx); err != nil {
								t.Fatal(err)
							}
							delete(c.due, seq)
						}
					}
				case k == 16 && c != nil:
					c.last, c.due = uint64(rnd.IntN(int(last)+2)), map[uint64]bool{}
					what = fmt.Sprintf("%s is reset to %d", name, c.last+1)
					must(nc.RequestWithContext(ctx, "$JS.API.CONSUMER.RESET.S."+name, fmt.Appendf(nil, `{"seq":%d}`, c.last+1)))
				case k == 17 && c != nil:
					what = name + " is deleted"
					if err := js.DeleteConsumer(ctx, "S", name); err != nil {
						t.Fatal(err)
					}
					delete(consumers, name)
				case k == 18:
					what = "restart"
					nc.Close()
					n.end(rnd.IntN(2) == 0)
					n = startInProcess(t, dir)
					nc, js = n.connect()
				}
				for seq, subj := range held {
					needed := false
					for _, c := range consumers {
						needed = needed || c.needs(seq, subj)
					}
					if !needed {
						delete(held, seq)
					}
				}
				s := must2(n.e.Stream("S"))
				testwait.Until(t, fmt.Sprintf("step %d, %s: %v are left of %+v", step, what, held, s.State()), func() bool {
					st := s.State()
					return st.Msgs == uint64(len(held)) && st.Last == last
				})
				for seq := range held {
					if _, err := s.replica.Store.Load(seq); err != nil {
						t.Fatalf("step %d, %s: message %d is gone: %v", step, what, seq, err)
					}
				}
			}
		})
	}
}

// A memory consumer starts to write its state to the log when its stream changes to interest
// retention. Its state from before the change also survives a crash.
func TestMemoryConsumerIsKept(t *testing.T) { bubble.Test(t, testMemoryConsumerIsKept) }

func testMemoryConsumerIsKept(t *testing.T) {
	ctx, dir := testContext(t), t.TempDir()
	n := startInProcess(t, dir)
	nc, js := n.connect()
	cfg := jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}}
	createStream(t, js, cfg)
	publishN(t, js, "s", 5)
	c := must(js.CreateConsumer(ctx, "S", jetstream.ConsumerConfig{Durable: "C", MemoryStorage: true, AckPolicy: jetstream.AckExplicitPolicy}))
	take := func(n int) {
		t.Helper()
		for m := range must(c.FetchNoWait(n)).Messages() {
			if must(m.Metadata()).Sequence.Stream != 2 {
				if err := m.DoubleAck(ctx); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	take(3)
	cfg.Retention = jetstream.InterestPolicy
	must(js.UpdateStream(ctx, cfg))
	take(1)
	nc.Close()
	n.end(false)
	n = startInProcess(t, dir)
	s := must2(n.e.Stream("S"))
	in := s.consumerInfo("C")
	if in == nil || in.Delivered.Stream != 4 || in.NumAckPending != 1 || in.NumPending != 1 {
		t.Errorf("after a crash the consumer is %+v", in)
	}
	if st := s.State(); st.Msgs != 2 || st.First != 2 {
		t.Errorf("the stream has %+v, want messages 2 and 5", st)
	}
}
