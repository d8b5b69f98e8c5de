package gateway_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
)

// edge is a fake edge, attached to a node's broker as a leaf in the way that a real edge connection
// is.
type edge struct {
	*broker.Leaf
	t    *testing.T
	got  chan *broker.LeafMsg
	long atomic.Pointer[chan struct{}] // set while the edge is congested
}

// edge attaches a fake edge to the node. Each of its subscriptions has the form "subject" or
// "subject queue".
func (n *node) edge(subs ...string) *edge {
	e := &edge{t: n.t, got: make(chan *broker.LeafMsg, 1000)}
	e.Leaf = n.acc.NewLeaf(broker.LeafOptions{
		Send: func(m *broker.LeafMsg) { e.got <- m.Keep() },
		Congested: func([]byte) <-chan struct{} {
			if long := e.long.Load(); long != nil {
				return *long
			}
			return nil
		},
	})
	n.t.Cleanup(e.Close)
	for _, s := range subs {
		subject, queue, _ := strings.Cut(s, " ")
		_, err := e.Subscribe(subject, queue)
		check(n.t, err)
	}
	return e
}

func (e *edge) count() int { return drain(e.got) }

func (e *edge) send(subject string, m broker.LeafMsg) broker.Verdict {
	m.Subject = []byte(subject)
	b := e.Batch()
	defer b.Flush()
	return b.Publish(&m)
}

var leafNodes = []string{"a1", "a2", "b1", "b2"}

// Requests reach an edge from every node, and fail at once after the edge has unsubscribed.
func TestRequestsToAnEdge(t *testing.T) {
	simulate(t, leafNodes, func(t *testing.T, w *world) {
		e, other := w.nodes["a2"].edge("shop.cmd", "shop.*", "shop.cmd q", "ask"), w.nodes["a2"].edge("other.cmd")
		rest()
		for _, at := range leafNodes {
			for _, c := range [][2]string{{"line", "shop.cmd"}, {"office", "ask"}} {
				answer := make(chan string)
				go func() { answer <- w.nodes[at].ask(c[0], c[1]) }()
				m := <-e.got
				equal(t, m.Request, true, at, "request")
				equal(t, len(m.Groups) == 1 && m.Groups[0] == "q", c[1] == "shop.cmd", at, m.Groups)
				e.send(string(m.Reply), broker.LeafMsg{Answer: true, Data: []byte("open")})
				equal(t, <-answer, "open", at, c)
			}
		}
		equal(t, e.count()+other.count(), 0, "further copies")
		e.Close()
		rest()
		for _, at := range leafNodes {
			start := time.Now()
			equal(t, w.nodes[at].ask("line", "shop.cmd"), nobody, at)
			equal(t, time.Since(start), 0, at, "answers itself")
		}
		other.Close() // disconnect this edge; the other nodes do not learn of that before the next request
		equal(t, w.nodes["a1"].ask("line", "other.cmd"), nobody, "a request that was under way")
	})
}

// Services at every node can answer an edge's request. Their permissions are checked against the
// request's original reply subject.
func TestRequestsFromAnEdge(t *testing.T) {
	simulate(t, leafNodes, func(t *testing.T, w *world) {
		e := w.nodes["a2"].edge("_PR_.ABCDEFGHIJKLMNOP.>")
		for _, at := range leafNodes {
			for _, user := range []string{"inboxes", "responder"} {
				w.nodes[at].answer(user, at+"."+user)
				rest()
				for _, reply := range []string{"_PR_.ABCDEFGHIJKLMNOP.0123456789ab._INBOX.x", "_PR_.ABCDEFGHIJKLMNOP.0123456789ab._PR_.UP.TAG._GR_.c.n._INBOX.x", "_PR_.ABCDEFGHIJKLMNOP.0123456789ab.other"} {
					equal(t, e.send(at+"."+user, broker.LeafMsg{Reply: []byte(reply), Groups: []string{"q"}, Request: true}), broker.Delivered)
					rest()
					if user == "inboxes" && strings.HasSuffix(reply, "other") {
						equal(t, e.count(), 0, at, reply)
						continue
					}
					equal(t, len(e.got), 1, at, user, reply)
					equal(t, string((<-e.got).Subject), reply, at, user)
				}
			}
		}
	})
}

// A queue group prefers members that are clients of this cluster, then members at its edges, then
// members in other clusters. Other clusters treat a member at an edge as an ordinary client.
func TestQueueOrderWithEdges(t *testing.T) {
	simulate(t, leafNodes, func(t *testing.T, w *world) {
		a1, a2, b1 := w.nodes["a1"], w.nodes["a2"], w.nodes["b1"]
		var clients atomic.Int64
		client, err := a2.acc.HandleQueue("work", "q", func(*broker.Msg) { clients.Add(1) })
		check(t, err)
		near, far, source := a1.edge("work q"), a2.edge("work q"), a1.edge()
		const n = 40
		spread := func(publish func(), abroad func() int) []int {
			rest()
			for range n {
				publish()
			}
			rest()
			return []int{int(clients.Swap(0)), near.count() + far.count(), abroad()}
		}
		at := func(node *node) func() { return func() { node.acc.Publish("work", "", nil, nil) } }
		fromEdge := func() { source.send("work", broker.LeafMsg{Groups: []string{"q"}}) }
		none := func() int { return 0 }
		for i, publish := range []func(){at(a1), at(a2), at(b1), fromEdge} {
			equal(t, spread(publish, none), []int{n, 0, 0}, "with a client", i)
		}
		client.Close()
		for range n { // a1 still believes that the client subscribes at a2, so a2 passes these messages to edges
			at(a1)()
		}
		rest()
		equal(t, near.count()+far.count(), n, "while the client leaves")
		equal(t, spread(at(b1), none), []int{0, n, 0}, "from another cluster")

		abroad := b1.listen("line", "work", "q")
		for i, publish := range []func(){at(a1), at(a2), fromEdge} {
			equal(t, spread(publish, abroad), []int{0, n, 0}, "with edges", i)
		}
		equal(t, spread(at(w.nodes["b2"]), abroad), []int{0, 0, n}, "in the other cluster")
		equal(t, spread(func() { source.send("work", broker.LeafMsg{}) }, abroad), []int{0, 0, 0}, "served at the edge")
		far.Close()
		equal(t, spread(func() { near.send("work", broker.LeafMsg{Groups: []string{"q"}}) }, abroad), []int{0, 0, n}, "from the last edge")
		near.Close()
		equal(t, spread(at(a2), abroad), []int{0, 0, n}, "without edges")
	})
}

// A message that an edge both exports and forwards live reaches subscribers everywhere, but no
// stream in any cluster stores the live copy.
func TestExportedMessageSkipsStreams(t *testing.T) {
	simulate(t, leafNodes, func(t *testing.T, w *world) {
		e := w.nodes["a1"].edge("*")
		for _, at := range leafNodes {
			stored, heard, other := w.nodes[at].claim(at, "S"+at), w.nodes[at].listen("line", at, ""), w.nodes[at].edge(at)
			rest()
			for exported, want := range map[bool]int{true: 0, false: 1} {
				e.send(at, broker.LeafMsg{Exported: exported})
				rest()
				equal(t, []int{stored(), heard(), other.count(), e.count()}, []int{want, 1, 1, 0}, at, exported)
			}
		}
	})
}

// The newest connection of an edge gets the requests for the edge's JetStream domain, whichever
// node it is connected to.
func TestEdgeAsLeader(t *testing.T) {
	simulate(t, leafNodes, func(t *testing.T, w *world) {
		old, current := w.nodes["a1"].edge("$JS.ACK.shop.>"), w.nodes["a2"].edge()
		for i, e := range []*edge{old, current} {
			_, err := e.SubscribeLeader("$JS.shop.API.>", "shop", uint64(i+1))
			check(t, err)
		}
		rest()
		for _, at := range leafNodes {
			w.nodes[at].acc.Publish("$JS.shop.API.INFO", "", nil, nil)
			rest()
			equal(t, []int{old.count(), current.count()}, []int{0, 1}, at)
			w.nodes[at].acc.Publish("$JS.ACK.shop.TAG.S.C", "", nil, nil)
			rest()
			equal(t, old.count(), 1, at, "acknowledgement")
		}
	})
}

func TestEdgeWatchesAllClusters(t *testing.T) {
	simulate(t, leafNodes, func(t *testing.T, w *world) {
		var mu sync.Mutex
		present := map[string]bool{}
		_, err := w.nodes["a1"].edge("line.own").Watch("line.>", func(in broker.Interest, is bool) {
			mu.Lock()
			defer mu.Unlock()
			key := strings.TrimSpace(in.Subject + " " + in.Queue)
			if present[key] = true; !is {
				delete(present, key)
			}
		})
		check(t, err)
		seen := func() []string {
			rest()
			mu.Lock()
			defer mu.Unlock()
			return slices.Sorted(maps.Keys(present))
		}
		equal(t, seen(), nil, "at first")
		var want []string
		for _, at := range []string{"a2", "b2"} {
			n := w.nodes[at]
			n.listen("line", "line."+at+".client", "q")
			n.claim("line."+at+".stream", at)
			n.edge("line."+at+".edge q", "elsewhere")
			want = append(want, "line."+at+".client q", "line."+at+".edge q", "line."+at+".stream")
		}
		equal(t, seen(), want, "subscribed")
		sub := w.nodes["b1"].answer("office", "factory.x")
		equal(t, seen(), append([]string{"line.>"}, want...), "through an import")
		check(t, sub.Unsubscribe())
		w.nodes["a2"].stop()
		pass(5 * time.Second)
		equal(t, seen(), want[3:], "without a node")
	})
}

// A congested edge pauses the consumers at other nodes that deliver to it, but never a publisher.
func TestCongestedEdge(t *testing.T) {
	simulate(t, []string{"a1", "a2", "b1"}, func(t *testing.T, w *world) {
		e := w.nodes["a1"].edge("inbox")
		for _, at := range []string{"a2", "b1"} {
			rest()
			short, p, client := make(chan struct{}), w.nodes[at].acc.NewPublisher(), w.nodes[at].client("line")
			e.long.Store(&short)
			p.Deliver("inbox", "stored", nil, nil, make([]byte, 200<<10))
			p.Flush()
			rest()
			equal(t, p.Congested("inbox"), true, at)
			m := <-e.got
			equal(t, string(m.To)+" "+string(m.Subject), "inbox stored")
			for range 10 {
				check(t, client.Publish("inbox", make([]byte, 20<<10)))
			}
			rest()
			equal(t, e.count(), 10, at, "published meanwhile")
			e.long.Store(nil)
			close(short)
			rest()
			equal(t, p.Congested("inbox"), false, at)
		}
	})
}

func TestExplainNamesNodesAndClusters(t *testing.T) {
	simulate(t, []string{"a1", "a2", "b1"}, func(t *testing.T, w *world) {
		stored, heard, e := w.nodes["a2"].claim("x", "S"), w.nodes["b1"].listen("line", "*", ""), w.nodes["a2"].edge("x q")
		here := w.nodes["a1"].listen("line", "x", "")
		rest()
		var got []string
		for _, r := range w.nodes["a1"].acc.Explain("x").Receivers {
			got = append(got, fmt.Sprintf("%s %s %s %q %q %q", r.Kind, r.Name, r.Subject, r.Queue, r.Leader, r.Refused))
		}
		slices.Sort(got)
		equal(t, got, []string{`client line x "" "" ""`, `cluster b1 * "" "" ""`, `node a2 x "" "S" ""`, `node a2 x "q" "" ""`})
		rest()
		equal(t, stored()+heard()+here()+e.count(), 0, "deliveries")
	})
}

// Only one member of the group may read the subject, and each node finds it.
func TestMemberIsChosenByAccess(t *testing.T) {
	simulate(t, leafNodes, func(t *testing.T, w *world) {
		for _, at := range leafNodes {
			var edges []*edge
			for _, other := range leafNodes {
				in := broker.Interest{Subject: "t.>", Queue: "q"}
				if other != at {
					in.Access = guard.Access{{Deny: []string{"t.secret"}}}.Key()
				}
				e := w.nodes[other].edge()
				_, err := e.SubscribeInterest(in)
				check(t, err)
				edges = append(edges, e)
			}
			rest()
			for _, from := range leafNodes {
				w.nodes[from].acc.Publish("t.secret", "", nil, nil)
				rest()
				equal(t, edges[slices.Index(leafNodes, at)].count(), 1, from, at)
			}
			for _, e := range edges {
				e.Close()
			}
		}
	})
}
