package gateway_test

import (
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/internal/nats/broker"
)

// TestOnlyPermittedPublishesAreRequests checks that internal handlers act only on messages that a
// client was permitted to publish to their subject. It sends a message along every path on which
// another party chooses the final subject. It runs with the service and the handlers on the
// caller's node, across a route, and across a gateway.
func TestOnlyPermittedPublishesAreRequests(t *testing.T) {
	answeredBy := func(responder, caller string) func(*node, *node, string) func() error {
		return func(from, at *node, target string) func() error {
			sub := at.answer(responder, "ask")
			rest()
			check(from.t, from.client(caller).PublishRequest("ask", target, nil))
			return sub.Unsubscribe
		}
	}
	byHandler := func(caller string, handle broker.Handler) func(*node, *node, string) func() error {
		return func(from, at *node, target string) func() error {
			sub, err := at.acc.Handle("ask", handle)
			check(from.t, err)
			rest()
			check(from.t, from.client(caller).PublishRequest("ask", target, nil))
			return func() error { sub.Close(); return nil }
		}
	}
	respond := func(m *broker.Msg) { m.Respond(nil, nil) }
	paths := []struct {
		name    string
		request bool
		send    func(from, at *node, target string) (undo func() error)
	}{
		{"publish", true, func(from, _ *node, target string) func() error {
			check(from.t, from.client("line").Publish(target, nil))
			return nil
		}},
		{"answer by the responder's own permission", true, answeredBy("line", "line")},
		{"answer by allow_responses", false, answeredBy("responder", "line")},
		{"answer of an imported service", false, answeredBy("line", "office")},
		{"answer of an imported service by allow_responses", false, answeredBy("responder", "office")},
		{"answer of a handler", false, byHandler("line", respond)},
		{"answer of an imported handler", false, byHandler("office", respond)},
		{"trace", false, func(from, _ *node, target string) func() error {
			check(from.t, from.client("line").PublishMsg(&nats.Msg{Subject: "x", Header: nats.Header{"Nats-Trace-Dest": {target}}}))
			return nil
		}},
		{"republished message", false, func(_, at *node, target string) func() error {
			at.acc.Publish(target, "r", nil, nil)
			return nil
		}},
		{"delivery of a consumer", false, func(_, at *node, target string) func() error {
			p := at.acc.NewPublisher()
			p.Deliver(target, target, []byte("$JS.ACK.S.C.1"), nil, nil)
			p.Flush()
			return nil
		}},
	}
	simulate(t, []string{"a1", "a2", "b1"}, func(t *testing.T, w *world) {
		var messages, requests atomic.Int64
		count := func(m *broker.Msg) {
			messages.Add(1)
			if m.Origin == broker.FromClient || m.Client != nil {
				requests.Add(1)
			}
		}
		// Every node has a handler for the first target subject. Each of the other subjects has a
		// handler on only one node.
		targets := []string{"$JS.API.STREAM.DELETE.S"}
		for name, n := range w.nodes {
			targets = append(targets, "$SYS.REQ.SERVER."+name+".KICK")
			for _, account := range []string{"LINE", "OFFICE"} {
				for _, subject := range []string{targets[0], targets[len(targets)-1]} {
					_, err := n.acc.Named(account).Handle(subject, count)
					check(t, err)
				}
			}
		}
		rest()
		for _, path := range paths {
			for name, at := range w.nodes {
				for _, target := range targets {
					undo := path.send(w.nodes["a1"], at, target)
					rest()
					equal(t, messages.Swap(0) > 0, true, path.name, "from", name, "reaches", target)
					equal(t, requests.Swap(0) > 0, path.request, path.name, "from", name, "is a request to", target)
					if undo != nil {
						check(t, undo())
					}
				}
			}
		}
	})
}
