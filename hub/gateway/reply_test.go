package gateway_test

import (
	"testing"

	"petiole/internal/broker"
)

// As with nats-server, mappings see the requester's own reply subject.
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

// An inbox that arrives behind its request ends the grace, even if nobody has looked for it.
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

// The grace begins when a request arrives, not when its stream takes it.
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
