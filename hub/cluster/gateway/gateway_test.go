package gateway_test

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/routes"
	"petiole/internal/nats/broker"
)

var requests = flag.Int("requests", 120, "number of requests in TestRepliesFindBack; the long form has 10000")

// One configured address is enough for every node to find every cluster, even after the node at
// that address has stopped.
func TestDiscovery(t *testing.T) {
	simulate(t, all, func(t *testing.T, w *world) {
		for name, n := range w.nodes {
			equal(t, len(n.Clusters()), 2, "clusters of", name)
			for _, c := range n.Status().Outbound {
				equal(t, c.Nodes, 3, name, "knows nodes of", c.Cluster)
				equal(t, c.Configured, c.Cluster == "a", "configured")
			}
		}
		w.nodes["a3"].answer("line", "ask")
		w.Host("a1").Kill()
		pass(2 * time.Second)
		for _, name := range all[1:] {
			equal(t, w.nodes[name].ask("line", "ask"), "a3", name)
		}
	})
}

func TestEveryKindInEveryPlace(t *testing.T) {
	simulate(t, all, func(t *testing.T, w *world) {
		got := map[string]func() int{}
		for name, n := range w.nodes {
			got["plain at "+name] = n.listen("line", "line.plain."+name, "")
			got["queue at "+name] = n.listen("line", "line.queue."+name, "q")
			got["import at "+name] = n.listen("office", "factory.import."+name, "")
			got["stream at "+name] = n.claim("line.stream."+name, name)
			got["shared plain at "+name] = n.listen("line", "line.shared", "")
			got["shared queue at "+name] = n.listen("line", "line.shared", name)
			got["shared import at "+name] = n.listen("office", "factory.shared", name)
		}
		got["shared stream"] = w.nodes["b2"].claim("line.shared", "shared")
		rest()
		for from, n := range w.nodes {
			nc := n.client("line")
			check(t, nc.Publish("line.shared", nil))
			for _, kind := range []string{"plain", "queue", "import", "stream"} {
				for to := range w.nodes {
					check(t, nc.Publish("line."+kind+"."+to, nil))
				}
			}
			rest()
			for who, count := range got {
				equal(t, count(), 1, "copies from", from, "for", who)
			}
		}
	})
}

// Neither messages nor subscriptions are passed on through a third cluster.
func TestNoLoops(t *testing.T) {
	simulate(t, []string{"a1", "b1", "c1"}, func(t *testing.T, w *world) {
		a, b, c := w.nodes["a1"], w.nodes["b1"].listen("line", "x", ""), w.nodes["c1"].listen("line", "x", "")
		w.nodes["c1"].answer("line", "ask")
		rest()
		a.acc.Publish("x", "", nil, nil)
		rest()
		equal(t, []int{b(), c()}, []int{1, 1}, "copies")
		w.Partition(as, cs)
		pass(12 * time.Second)
		equal(t, a.acc.HasInterest("ask"), false, "interest by way of b")
	})
}

func TestNearestMember(t *testing.T) {
	simulate(t, all, func(t *testing.T, w *world) {
		order := []string{"a2", "b3", "c2"}
		var subs []*nats.Subscription
		for _, name := range order {
			subs = append(subs, w.nodes[name].answer("line", "ask"))
		}
		for i, want := range order {
			rest()
			for _, from := range as {
				equal(t, w.nodes[from].ask("line", "ask"), want, from)
			}
			rest()
			served, _ := subs[i].Delivered()
			equal(t, served, int64(len(as)), "requests at", want)
			check(t, subs[i].Unsubscribe())
		}
		equal(t, w.nodes["a1"].ask("line", "ask"), nobody, "the last member has just left")
		equal(t, w.nodes["a1"].ask("line", "ask"), nobody, "no members")
	})
}

// In this test routes are slower than gateways, so a reply is ready before the subscription to its
// inbox has arrived. The reply must still reach the requester.
func TestRepliesFindBack(t *testing.T) {
	simulate(t, all, func(t *testing.T, w *world) {
		askers := slices.Concat(as, cs)
		for _, from := range askers {
			for _, to := range askers {
				if from != to && from[0] == to[0] {
					w.Slow(from, to, 60*time.Millisecond)
				}
			}
		}
		w.nodes["b2"].answer("line", "ask")
		onlookers := []func() int{w.nodes["b3"].listen("line", "_INBOX.>", "")}
		rest()
		for i := range *requests {
			user := []string{"line", "office"}[i/len(askers)%2]
			equal(t, w.nodes[askers[i%len(askers)]].ask(user, "ask"), "b2", "request", i)
		}
		t.Logf("%d requests, all answered", *requests)

		onlookers = append(onlookers, w.nodes["a3"].listen("line", "_INBOX.>", ""), w.nodes["c3"].listen("line", "_INBOX.>", ""))
		rest()
		onlookers[0]()
		w.nodes["a2"].ask("line", "ask")
		rest()
		for i, count := range onlookers {
			equal(t, count(), 1, "answers seen by onlooker", i)
		}
	})
}

// Permissions apply to the original reply subject, not to the rewritten form in which it crosses
// the gateway.
func TestPermissionsOfReplies(t *testing.T) {
	simulate(t, []string{"a1", "b1"}, func(t *testing.T, w *world) {
		a, b := w.nodes["a1"], w.nodes["b1"]
		for _, user := range []string{"inboxes", "responder"} {
			b.answer(user, user)
			rest()
			equal(t, a.ask("line", user), "b1", user)
		}
		there, here := a.listen("line", "private", ""), b.listen("line", "private", "")
		rest()
		a.acc.Publish("inboxes", "private", nil, nil)
		check(t, b.client("responder").Publish("_GR_.x.y.private", nil))
		check(t, b.client("line").Publish("_GR_.x.y._GR_.x.y.private", nil))
		rest()
		equal(t, there()+here(), 0, "forbidden messages")
	})
}

func TestOnlyWantedMessagesCross(t *testing.T) {
	simulate(t, all, func(t *testing.T, w *world) {
		for _, name := range []string{"a2", "b2", "c2"} {
			w.nodes[name].listen("line", "work", "q")
			w.nodes[name].listen("line", "local."+name[:1], "")
		}
		gone := w.nodes["b1"].answer("line", "nobody")
		rest()
		check(t, gone.Unsubscribe())
		rest()
		const seconds, connections = 30, 18
		before, data := w.crossed(), make([]byte, 4000)
		for range seconds {
			for name, n := range w.nodes {
				for _, subject := range []string{"work", "nobody", "local." + name[:1]} {
					n.acc.Publish(subject, "", nil, data)
				}
			}
			pass(time.Second)
		}
		rate := (w.crossed() - before) / seconds / connections
		t.Logf("%d bytes a second on a connection, both directions together", rate)
		equal(t, rate < 100, true, "bytes a second", rate)
	})
}

// Both sides of a partition keep working, and everything is reachable within five seconds after it
// heals.
func TestCuts(t *testing.T) {
	cuts := 20
	if testing.Short() {
		cuts = 4
	}
	simulate(t, all, func(t *testing.T, w *world) {
		catalogs := map[byte][]gateway.Stream{}
		for _, name := range []string{"a2", "b2", "c2"} {
			w.nodes[name].answer("line", "ask")
		}
		for round := range cuts {
			rest()
			for _, a := range as {
				for _, b := range bs {
					if round%3 != 1 {
						w.Cut(a, b)
					}
					if round%3 != 2 {
						w.Cut(b, a)
					}
				}
			}
			leaders := []string{as[round%3], bs[round%3]}
			for _, leader := range leaders {
				stream := fmt.Sprint(leader, "-", round)
				w.nodes[leader].claim(stream, stream)
				catalogs[leader[0]] = append(catalogs[leader[0]], gateway.Stream{Account: "LINE", Name: stream, Subjects: []string{stream}})
			}
			for name, n := range w.nodes {
				n.SetCatalog(catalogs[name[0]])
			}
			pass(time.Duration([]int{6000, 4500, 11000, 1000}[round%4]) * time.Millisecond)
			for name, n := range w.nodes {
				equal(t, n.ask("line", "ask"), name[:1]+"2", "cut", round, name)
			}
			w.Heal()
			pass(2 * time.Second)
			for _, leader := range leaders {
				stream := fmt.Sprint(leader, "-", round)
				for name, n := range w.nodes {
					equal(t, n.ask("line", stream), leader, "after cut", round, name)
					if cluster, _ := n.Locate("LINE", stream); name[0] != leader[0] {
						equal(t, cluster, leader[:1], name, "locates", stream)
					}
				}
			}
		}
	})
}

func TestConflictingStreams(t *testing.T) {
	simulate(t, []string{"a1", "b1", "c1"}, func(t *testing.T, w *world) {
		a, b, c := w.nodes["a1"], w.nodes["b1"], w.nodes["c1"]
		inA, inB := a.claim("x.*", "S"), b.claim("x.y", "T")
		s := gateway.Stream{Account: "LINE", Name: "S", Subjects: []string{"x.*"}}
		a.SetCatalog([]gateway.Stream{s})
		b.SetCatalog([]gateway.Stream{{Account: "LINE", Name: "S"}, {Account: "LINE", Name: "T", Subjects: []string{"x.y"}}, {Account: "OFFICE", Name: "S"}})
		check(t, errors.Join(a.Settle(t.Context()), b.Settle(t.Context())))
		troubles := a.Status().Troubles
		equal(t, len(troubles), 2, troubles)
		mentions(t, troubles, `exists in cluster "b" as well`)
		mentions(t, troubles, `shares subjects with stream "T"`)
		equal(t, a.ask("line", "x.y")+b.ask("line", "x.y"), "a1b1", "each cluster uses its own")
		c.ask("line", "x.y")
		rest()
		equal(t, inA()+inB(), 3, "messages stored")

		b.SetCatalog(nil)
		rest()
		equal(t, len(a.Status().Troubles), 0, "troubles after deleting")
		a.stop()
		rest()
		equal(t, c.Streams("LINE"), []gateway.RemoteStream{{Stream: s, Cluster: "a"}}, "streams of a cluster that is away")
	})
}

func TestDirectAndCall(t *testing.T) {
	simulate(t, []string{"a1", "b1"}, func(t *testing.T, w *world) {
		a, b := w.nodes["a1"], w.nodes["b1"]
		replies := make(chan string, 1)
		a.acc.Handle("$JS.API.>", func(m *broker.Msg) { a.Direct("b", "LINE", m) })
		b.acc.Handle("$JS.API.INFO", func(m *broker.Msg) { m.Respond(nil, fmt.Append(nil, m.Client.User, m.Hops, m.Client.Server)) })
		b.acc.Handle("$JS.API.PULL", func(m *broker.Msg) { replies <- string(m.Reply) })
		equal(t, a.ask("line", "$JS.API.INFO"), "line1a1")
		equal(t, a.ask("line", "$JS.API.OTHER"), nobody)

		nc := a.client("line")
		check(t, nc.PublishRequest("$JS.API.PULL", "inbox", nil))
		reply := <-replies
		equal(t, b.acc.HasInterest(reply), true, "a fresh pull request")
		pass(3 * time.Second)
		equal(t, b.acc.HasInterest(reply), false, "an old one without a subscriber")
		sub, _ := nc.SubscribeSync("inbox")
		rest()
		equal(t, b.acc.HasInterest(reply), true, "with a subscriber")
		b.acc.NewPublisher().Deliver(reply, "stored", []byte("$JS.ACK.S.C.1"), nil, nil)
		m, err := sub.NextMsgWithContext(second(t))
		check(t, err)
		equal(t, m.Subject+" "+m.Reply, "stored $JS.ACK.S.C.1")
		check(t, nc.PublishRequest("$JS.API.PULL", "inbox", nil))
		equal(t, b.acc.HasInterest(<-replies), true, "the next request")
		check(t, sub.Unsubscribe())
		rest()
		equal(t, b.acc.HasInterest(reply), false, "a fresh one whose subscriber has left")

		from, err := a.Call(t.Context(), "b", "create", []byte("NEW"))
		check(t, err)
		cluster, _ := a.Locate("LINE", "NEW")
		equal(t, string(from)+cluster, "ab", "the caller, and where the stream is")
		_, err = a.Call(t.Context(), "c", "create", nil)
		equal(t, errors.Is(err, routes.ErrNotSent), true, err)
	})
}
