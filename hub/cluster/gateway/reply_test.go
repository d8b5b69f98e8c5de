package gateway_test

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/nats/broker"
)

// As with nats-server, subject mappings apply to the requester's original reply subject, also for a
// reply that crosses a gateway.
func TestMappingsApplyToReplies(t *testing.T) {
	simulate(t, []string{"a1", "b1"}, func(t *testing.T, w *world) {
		a := w.nodes["a1"]
		w.nodes["b1"].answer("line", "q")
		before, after := a.listen("line", "unmapped", ""), a.listen("line", "mapped", "")
		rest()
		a.acc.Publish("q", "unmapped", nil, nil)
		rest()
		equal(t, []int{before(), after()}, []int{0, 1})
	})
}

// A subscriber passes a request on to a worker, with the original reply subject, before the
// subscription to that subject has arrived. The worker's reply must still reach the requester.
func TestSubscribersSeeTheOriginalReply(t *testing.T) {
	simulate(t, []string{"a1", "b1", "c1"}, func(t *testing.T, w *world) {
		asker, dispatcher := w.start("a2", nil), w.nodes["b1"].client("line")
		w.start("b2", nil)
		pass(3 * time.Second)
		w.Slow("a2", "a1", 300*time.Millisecond) // delay a2's subscriptions on their way to a1, which is the node that announces them to the other clusters
		for _, at := range []string{"b1", "b2", "c1"} {
			w.nodes[at].answer("responder", "worker."+at)
			_, err := dispatcher.Subscribe("front."+at, func(m *nats.Msg) {
				if strings.HasPrefix(m.Reply, nats.InboxPrefix) {
					dispatcher.PublishRequest("worker."+at, m.Reply, nil)
				}
			})
			check(t, err)
			rest()
			equal(t, asker.ask("line", "front."+at), at)
		}
	})
}

// For a short grace period after a request, its reply may cross the gateway without a matching
// subscription. If the subscription to the inbox arrives after the request, that ends the period,
// even if no publisher has looked for the subscription.
func TestGraceEndsWithTheInbox(t *testing.T) {
	simulate(t, []string{"a1", "b1"}, func(t *testing.T, w *world) {
		a, b := w.nodes["a1"], w.nodes["b1"]
		replies := make(chan string, 1)
		b.acc.Handle("$JS.API.PULL", func(m *broker.Msg) { replies <- string(m.Reply) })
		for _, inbox := range []string{"in.box", "in.*"} {
			a.Direct("b", "LINE", &broker.Msg{Subject: []byte("$JS.API.PULL"), Reply: []byte("in.box")})
			reply := <-replies
			equal(t, b.acc.HasInterest(reply), true, inbox)
			sub, _ := a.acc.Handle(inbox, func(*broker.Msg) {})
			rest()
			sub.Close()
			rest()
			equal(t, b.acc.HasInterest(reply), false, inbox)
		}
	})
}

// The grace period in which a reply may cross the gateway without a matching subscription begins
// when the request arrives, not when the stream accepts the request.
func TestGraceEndsWhileARequestWaits(t *testing.T) {
	simulate(t, []string{"a1", "b1"}, func(t *testing.T, w *world) {
		a, b := w.nodes["a1"], w.nodes["b1"]
		heard := make(chan bool)
		b.acc.Handle("$JS.API.PULL", func(m *broker.Msg) { heard <- b.acc.HasInterest(string(m.Reply)) })
		sub, _ := a.acc.Handle("inbox", func(*broker.Msg) {})
		for range 2 {
			a.Direct("b", "LINE", &broker.Msg{Subject: []byte("$JS.API.PULL"), Reply: []byte("inbox")})
		}
		rest()
		sub.Close()
		rest()
		equal(t, []bool{<-heard, <-heard}, []bool{true, false})
	})
}

func TestMappingsDependOnTheCluster(t *testing.T) {
	simulate(t, []string{"a1", "b1"}, func(t *testing.T, w *world) {
		a, b := w.nodes["a1"], w.nodes["b1"]
		a.answer("line", "service.a")
		b.answer("line", "service.other")
		rest()
		equal(t, a.ask("line", "service")+b.ask("line", "service"), "a1b1")
	})
}
