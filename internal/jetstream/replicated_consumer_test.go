package jetstream

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/clock"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
	"petiole/storage/replication"
)

// received returns the payloads and statuses that have arrived by now.
func received(sub *nats.Subscription) string {
	var got []string
	for {
		m, err := nextMsg(sub, time.Millisecond)
		if err != nil {
			return strings.Join(got, " ")
		}
		got = append(got, string(m.Data)+m.Header.Get("Status"))
	}
}

// The last delivery that max_deliver permits is sent to the client only after its Raft entry is
// applied. It is sent then even if the leader's term has ended meanwhile.
func TestLastDeliveryWaitsForItsRecord(t *testing.T) {
	for _, c := range []struct {
		name       string
		outcome    func(g *trio, a, b *peer)
		sent, next string
	}{
		{"committed", func(g *trio, _, b *peer) { g.reconnectLeader(); g.elect(b) }, "one two 404", ""},
		{"committed after the term", func(g *trio, a, b *peer) { a.r.Follow(); g.reconnectLeader(); g.elect(b) }, "one two 404", ""},
		{"lost", func(g *trio, a, b *peer) {
			for _, tag := range g.elect(b) {
				a.r.Lose(tag, replication.NotTaken)
			}
		}, "409", "one"},
	} {
		runInBubble(t, c.name, func(t *testing.T) {
			g := newTrio(t, api.StreamConfig{})
			a, b, _ := g.found()
			a.addConsumer(jetstream.ConsumerConfig{Durable: "C", MaxDeliver: 1})
			a.put("one", "two")
			g.isolateLeader()
			pull := a.send(nextPrefix+"S.C", `{"batch":3,"no_wait":true}`)
			if got := received(pull); got != "" {
				t.Fatalf("before the commit: %q", got)
			}
			c.outcome(g, a, b)
			if got := received(pull); got != c.sent {
				t.Errorf("the old leader sent %q, want %q", got, c.sent)
			}
			b.expectNext(c.next, false)
			g.expectEqual(2)
		})
	}
}

func TestEarlierDeliveriesDoNotWait(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTrio(t, api.StreamConfig{})
		a, _, _ := g.found()
		a.addConsumer(jetstream.ConsumerConfig{Durable: "C", MaxDeliver: 2, AckWait: time.Second})
		a.put("one")
		g.isolateLeader()
		pull := a.send(nextPrefix+"S.C", `{"batch":2}`)
		time.Sleep(2 * time.Second)
		if got := received(pull); got != "one" {
			t.Errorf("without a majority: %q", got)
		}
		if g.reconnectLeader(); received(pull) != "one" {
			t.Error("the second delivery is missing")
		}
	})
}

// A leader delivers a message, and loses its leadership before the delivery's record is committed.
// The next leader still accepts the client's acknowledgement.
func TestAcknowledgementOfLostDelivery(t *testing.T) {
	for _, c := range []struct {
		answer      string
		reset       bool
		now, later  string // what the next leader delivers at once, and after the ack wait
		storedAtEnd uint64
	}{
		{"+ACK", false, "three", "one", 2},
		{"+TERM", false, "three", "one", 2},
		{"-NAK", false, "two three", "one", 3},
		{"+WPI", false, "three", "one two", 3},
		{"+ACK", true, "one two three", "", 3},
	} {
		runInBubble(t, fmt.Sprint(c.answer, c.reset), func(t *testing.T) {
			g := newTrio(t, api.StreamConfig{Retention: api.WorkQueuePolicy})
			a, b, _ := g.found()
			a.addConsumer(jetstream.ConsumerConfig{Durable: "C", AckWait: 10 * time.Second})
			a.put("one", "two", "three")
			g.isolateLeader()
			lost := a.send(nextPrefix+"S.C", `{"batch":2}`)
			must(nextMsg(lost, testwait.Patience))
			second := must(nextMsg(lost, testwait.Patience))
			g.elect(b)
			if c.reset {
				must(nextMsg(b.send(apiPrefix+"CONSUMER.RESET.S.C", ""), testwait.Patience))
			}
			if _, err := nextMsg(b.send(second.Reply, c.answer), time.Second); (err != nil) != c.reset {
				t.Errorf("the answer: %v", err)
			}
			time.Sleep(2 * time.Second)
			pull := b.send(nextPrefix+"S.C", `{"batch":9}`)
			if got := received(pull); got != c.now {
				t.Errorf("at once: %q, want %q", got, c.now)
			}
			time.Sleep(9 * time.Second)
			if got := received(pull); got != c.later {
				t.Errorf("after the wait: %q, want %q", got, c.later)
			}
			g.expectEqual(c.storedAtEnd)
		})
	}
}

// A leader that has paused its consumers for a leadership transfer delivers nothing. If the
// transfer fails, it delivers the messages that it held back.
func TestPausedLeader(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTrio(t, api.StreamConfig{})
		a, _, _ := g.found()
		a.addConsumer(jetstream.ConsumerConfig{Durable: "C", AckWait: time.Second})
		a.put("one")
		pull := a.send(nextPrefix+"S.C", `{"batch":3}`)
		must(nextMsg(pull, testwait.Patience))
		a.r.Pause()
		a.put("two")
		time.Sleep(2 * time.Second)
		if got := received(pull); got != "" || a.r.Stream().Leading() {
			t.Errorf("paused: delivered %q, leading %v", got, a.r.Stream().Leading())
		}
		a.r.Resume()
		if got := received(pull); got != "one two" && got != "two one" || !a.r.Stream().Leading() {
			t.Errorf("resumed: delivered %q, leading %v", got, a.r.Stream().Leading())
		}
	})
}

func TestDurableConsumerInMemoryIsReplicated(t *testing.T) {
	for name, first := range map[string]string{"created durable": "C", "made durable": ""} {
		runInBubble(t, name, func(t *testing.T) {
			g := newTrio(t, api.StreamConfig{})
			a, b, c := g.found()
			a.put("one", "two", "three")
			a.addConsumer(jetstream.ConsumerConfig{Name: "C", Durable: first, MemoryStorage: true})
			a.expectNext("one", true)
			must(a.js.UpdateConsumer(testContext(t), "S", jetstream.ConsumerConfig{Durable: "C", MemoryStorage: true, Description: "updated"}))
			g.expectEqual(3)
			b.restart(false)
			g.elect(b)
			b.expectNext("two", true)
			c.join()
			g.elect(c)
			c.expectNext("three", true)
			g.expectEqual(3)
			c.check(c.js.DeleteConsumer(testContext(t), "S", "C"))
			if g.expectEqual(3); a.r.Stream().NumConsumers() != 0 {
				t.Error("a follower keeps the deleted consumer")
			}
		})
	}
}

// The test starts several kinds of one-minute timeouts, such as an ack wait, on an idle replicated
// stream. A leader that has restarted meanwhile fires each timeout slightly late at worst, and
// never early.
func TestWaitsSurviveRestarts(t *testing.T) {
	const wait, late = time.Minute, max(time.Minute/8, clock.MinReadingGap) + time.Second
	pulled := func(p *peer) bool {
		return len(must(nextMsg(p.send(nextPrefix+"S.C", `{"no_wait":true}`), testwait.Patience)).Data) > 0
	}
	waits := map[string]struct {
		window time.Duration
		begin  func(*peer)
		over   func(*peer) bool
	}{
		"id": {wait, func(*peer) {}, func(p *peer) bool { return !p.put("one").Duplicate }},
		"ack": {time.Second, func(p *peer) {
			p.addConsumer(jetstream.ConsumerConfig{Durable: "C", AckWait: wait})
			p.expectNext("one", false)
		}, pulled},
		"nak": {time.Second, func(p *peer) {
			p.addConsumer(jetstream.ConsumerConfig{Durable: "C", AckWait: time.Hour})
			p.send(must(nextMsg(p.send(nextPrefix+"S.C", ""), testwait.Patience)).Reply, "-NAK "+wait.String())
		}, pulled},
		"pause": {time.Second, func(p *peer) {
			p.addConsumer(jetstream.ConsumerConfig{Durable: "C", PauseUntil: new(time.Now().Add(wait))})
		}, pulled},
	}
	for name, w := range waits {
		for how, forget := range map[string]func(*peer){"restart": func(p *peer) { p.restart(true) }, "snapshot": (*peer).join} {
			for _, idle := range []time.Duration{wait - 10*time.Second, time.Hour} {
				runInBubble(t, fmt.Sprint(name, "/", how, "/", idle), func(t *testing.T) {
					g := newTrio(t, api.StreamConfig{Duplicates: w.window})
					a, b, _ := g.found()
					a.put("one")
					w.begin(a)
					time.Sleep(idle)
					synctest.Wait()
					forget(b)
					if g.elect(b); idle < wait {
						if time.Sleep(wait - idle - time.Second); w.over(b) {
							t.Fatal("the wait has ended early")
						}
						time.Sleep(late)
					}
					if synctest.Wait(); !w.over(b) {
						t.Error("the wait goes on")
					}
				})
			}
		}
	}
}

// The leader of an idle stream writes the current time to the Raft log only while a timeout is
// pending.
func TestIdleStreamLogsFewReadings(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTrio(t, api.StreamConfig{})
		a, _, _ := g.found()
		commands := func(during func()) int {
			before := g.commands()
			during()
			return g.commands() - before
		}
		idle := func() { time.Sleep(time.Hour) }
		a.addConsumer(jetstream.ConsumerConfig{Durable: "C"})
		must(a.js.Publish(testContext(t), "s.a", []byte("one")))
		a.expectNext("one", true)
		if n := commands(idle); n != 0 {
			t.Errorf("%d commands after an acknowledged message", n)
		}
		a.put("two")
		if n := commands(idle); n != 8 {
			t.Errorf("%d commands after a message with an id", n)
		}
	})
}
