package routes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/simnet"
)

// simNode is a node on a simulated network, with routes to a, b and c.
type simNode struct {
	*Mesh
	t       *testing.T
	acc     *broker.Account
	events  chan string
	frames  [2]chan string // the received Raft frames, by connection (lane); the channels are unbuffered
	waiting atomic.Int32   // running calls of the service "wait"
}

func boot(t *testing.T, network *simnet.Network, name string, edits ...func(*Options)) *simNode {
	interest := NewInterest()
	srv, err := broker.New(broker.Options{
		NoListen: true, ServerName: name, Interest: interest.Change,
		Users: []broker.User{{Name: "line", Password: "p", Account: "LINE"}, {Name: "office", Password: "p", Account: "OFFICE"}},
		Accounts: []broker.AccountOptions{
			{Name: "LINE", Exports: []accounts.Export{{Subject: "$JS.API.>", Service: true}}},
			{Name: "OFFICE", Imports: []accounts.Import{{Account: "LINE", Subject: "$JS.API.>", To: "line.API.>", Service: true}}},
		},
	})
	is(t, err, nil)
	srv.AnswerSystem()
	n := &simNode{t: t, acc: srv.Account().Named("LINE"), events: make(chan string, 100), frames: [2]chan string{make(chan string), make(chan string)}}
	o := Options{
		Broker: srv, Interest: interest, Name: name, ID: srv.ID(), Hello: func() []byte { return []byte("!") }, MaxPending: 1 << 20,
		Network: network.Host(name), Listen: ":6222", Routes: []Route{{Addr: "a:6222"}, {Addr: "b:6222"}, {Addr: "c:6222"}},
	}
	for _, edit := range edits {
		edit(&o)
	}
	n.Mesh = New(o)
	n.Watch(func(p Peer, up bool) { n.events <- fmt.Sprint(p.Name, string(p.Hello), up) })
	n.OnFrame(func(from string, lane Lane, frame []byte) {
		select {
		case n.frames[lane] <- from + string(frame):
		case <-t.Context().Done():
		}
	})
	n.Serve("claim", func(_ context.Context, from string, req []byte) ([]byte, error) {
		_, err := n.acc.SubscribeLeader(string(req), "S", 1, n.sayName)
		return []byte(from), err
	})
	n.Serve("wait", func(ctx context.Context, _ string, _ []byte) ([]byte, error) {
		n.waiting.Add(1)
		defer n.waiting.Add(-1)
		<-ctx.Done()
		return nil, ctx.Err()
	})
	n.Accept("echo", func(from string, c net.Conn) {
		defer c.Close()
		io.WriteString(c, from)
		io.Copy(c, c)
	})
	is(t, errors.Join(srv.Start(), n.Start()), nil)
	t.Cleanup(func() { is(t, errors.Join(n.Close(), srv.Shutdown(context.Background())), nil) })
	return n
}

func simulate(t *testing.T, test func(t *testing.T, network *simnet.Network, a, b, c *simNode)) {
	synctest.Test(t, func(t *testing.T) {
		network := simnet.New()
		network.SetDelay(time.Millisecond)
		a, b, c := boot(t, network, "a"), boot(t, network, "b"), boot(t, network, "c")
		pass(time.Second)
		for _, n := range []*simNode{a, b, c} {
			equal(t, len(n.seen()), 2)
		}
		test(t, network, a, b, c)
	})
}

func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (n *simNode) sayName(m *broker.Msg) { m.Respond(nil, []byte(n.Name())) }

// seen returns the nodes that have come up or gone down since seen was last called.
func (n *simNode) seen() (list []string) {
	for len(n.events) > 0 {
		list = append(list, <-n.events)
	}
	return list
}

func (n *simNode) client(user string) *nats.Conn {
	nc, err := nats.Connect("", nats.InProcessServer(n.o.Broker), nats.UserInfo(user, "p"), nats.SyncQueueLen(16))
	is(n.t, err, nil)
	n.t.Cleanup(nc.Close)
	return nc
}

// ask sends a request from a new client, and returns all replies.
func (n *simNode) ask(user, subject string) (answers string) {
	nc := n.client(user)
	defer nc.Close()
	sub, _ := nc.SubscribeSync(nats.NewInbox())
	is(n.t, nc.PublishRequest(subject, sub.Subject, nil), nil)
	for {
		switch m, err := sub.NextMsgWithContext(second(n.t)); {
		case err == nil:
			answers += string(m.Data)
		case errors.Is(err, nats.ErrNoResponders):
			answers += "503"
		default:
			return answers
		}
	}
}

// second returns a context that ends in a second. The timeouts of nats.go pool their timers, which
// must not pass from one synctest bubble to another.
func second(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	t.Cleanup(cancel)
	return ctx
}

func is(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got the error %v, want %v", err, want)
	}
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func TestRestartsAreSeenAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T, network *simnet.Network, a, _, _ *simNode) {
		network.Host("b").PowerOff()
		b := boot(t, network, "b")
		pass(50 * time.Millisecond)
		equal(t, a.seen(), []string{"b!false", "b!true"})
		equal(t, fmt.Sprint(b.RouteNames()), "[a c] true")

		network.Host("c").Kill()
		pass(2 * time.Millisecond)
		equal(t, a.seen(), []string{"c!false"})
		equal(t, a.Send("c", Control, nil), false)
		d := boot(t, network, "d")
		pass(time.Second)
		equal(t, fmt.Sprint(d.RouteNames()), "[a b] false")
		d.SetRoutes([]Route{{Addr: "a:6222"}, {Addr: "d:6222"}})
		pass(2 * time.Minute)
		equal(t, fmt.Sprint(d.RouteNames()), "[a] true")
		equal(t, d.Status().Missing, nil)
		equal(t, len(d.Peers()), 2)
	})
}

func TestCutsHeal(t *testing.T) {
	simulate(t, func(t *testing.T, network *simnet.Network, a, b, _ *simNode) {
		for i := range 12 {
			if network.Cut("a", "b"); i%2 == 0 {
				network.Cut("b", "a")
			}
			pass(time.Duration(3500+400*i) * time.Millisecond)
			network.Heal()
			pass(time.Second)
			equal(t, len(a.Peers())+len(b.Peers()), 4)
		}
	})
}

func TestCalls(t *testing.T) {
	simulate(t, func(t *testing.T, network *simnet.Network, a, b, _ *simNode) {
		for _, to := range []string{"a", "b"} {
			from, err := a.Call(t.Context(), to, "claim", []byte(to))
			is(t, err, nil)
			equal(t, string(from), "a")
			equal(t, a.acc.Listens(to, ""), true)
			_, err = a.Call(t.Context(), to, "claim", []byte(".."))
			equal[error](t, err, &RemoteError{Text: `handle "..": invalid subject`})
			_, err = a.Call(t.Context(), to, "other", nil)
			is(t, err, ErrNotSent)

			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(time.Second, cancel)
			_, err = a.Call(ctx, to, "wait", nil)
			is(t, err, ErrUnknown)
			is(t, err, context.Canceled)
		}
		pass(time.Second)
		equal(t, b.waiting.Load(), 0)
		time.AfterFunc(time.Second, network.Host("b").Kill)
		_, err := a.Call(t.Context(), "b", "wait", nil)
		is(t, err, ErrUnknown)
		_, err = a.Call(t.Context(), "b", "wait", nil)
		is(t, err, ErrNotSent)
	})
}

func TestStreams(t *testing.T) {
	simulate(t, func(t *testing.T, network *simnet.Network, a, b, _ *simNode) {
		var c net.Conn
		for _, way := range [][2]*simNode{{a, a}, {b, a}, {a, b}} {
			_, err := way[0].Dial(t.Context(), way[1].Name(), "other")
			equal(t, err != nil, true)
			c, err = way[0].Dial(t.Context(), way[1].Name(), "echo")
			is(t, err, nil)
			pass(10 * time.Second) // wait until the handshake's deadline has passed, to check that it no longer applies
			go io.WriteString(c, "x")
			got, _ := io.ReadAll(io.LimitReader(c, 2))
			equal(t, string(got), way[0].Name()+"x")
		}
		network.Host("b").PowerOff()
		_, err := c.Read(make([]byte, 1))
		is(t, err, net.ErrClosed)
	})
}

// If the handlers of messages and of log entries block, the session stays up, and its other
// connections keep working.
func TestBackpressure(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Network, a, b, _ *simNode) {
		blocked, release := context.WithCancel(t.Context())
		defer release()
		var got atomic.Uint64
		b.acc.SubscribeLeader("slow", "SLOW", 1, func(*broker.Msg) {
			<-blocked.Done()
			got.Add(1)
		})
		is(t, b.Settle(t.Context()), nil)
		data := make([]byte, 100<<10)
		for range 20 {
			a.acc.Publish("slow", "", nil, data)
			equal(t, a.Send("b", Entries, data), true)
		}
		pass(20 * time.Second)
		a.Send("b", Control, []byte(" votes"))
		equal(t, <-b.frames[Control], "a votes")
		_, err := b.Call(t.Context(), "a", "claim", []byte("new"))
		is(t, err, nil)
		equal(t, b.acc.HasInterest("new"), true)

		release()
		for range 20 {
			equal(t, len(<-b.frames[Entries]), 1+len(data))
		}
		pass(time.Second)
		equal(t, got.Load()+a.Status().Dropped, 20)
		equal(t, a.seen(), nil)
	})
}

// A request is delivered only after the subscription to its inbox has arrived, however many other
// subscription changes are queued before that one.
func TestMessagesStayBehindInterest(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Network, a, b, _ *simNode) {
		b.acc.Handle("ask", b.sayName)
		is(t, b.Settle(t.Context()), nil)
		for i := range 1000 {
			a.acc.Handle(fmt.Sprintf("%02000d", i), a.sayName)
		}
		equal(t, a.ask("line", "ask"), "b")
	})
}

func TestHighestClaimWins(t *testing.T) {
	simulate(t, func(t *testing.T, network *simnet.Network, a, b, c *simNode) {
		old, _ := a.acc.SubscribeLeader("x.*", "S", 1, a.sayName)
		b.acc.SubscribeLeader("x.>", "S", 2, b.sayName)
		is(t, b.Settle(t.Context()), nil)
		equal(t, a.ask("line", "x.y")+b.ask("line", "x.y")+c.ask("line", "x.y"), "bbb")

		// Delay the route, so that node c learns late of the stream's new leader. Its message then
		// goes to the former leader b, which forwards it.
		network.Slow("a", "c", 300*time.Millisecond)
		subs, _ := a.acc.ResubscribeLeader([]*broker.Subscription{old}, []string{"x.*"}, "S", 3, a.sayName)
		pass(10 * time.Millisecond)
		equal(t, c.ask("line", "x.y"), "a")

		network.Host("b").Kill()
		pass(10 * time.Millisecond)
		subs[0].Close()
		equal(t, c.ask("line", "x.y"), "503")
	})
}

func TestDirect(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Network, a, b, c *simNode) {
		for _, n := range []*simNode{a, b, c} {
			n.acc.Handle("$JS.API.>", func(m *broker.Msg) {
				switch {
				case m.Hops == 0:
					n.Direct("b", "LINE", m.Clone())
				case string(m.Subject) == "$JS.API.INFO" && n.acc.HasInterest(string(m.Reply)):
					m.Respond(nil, fmt.Append(nil, m.Client.Account, "@", m.Client.Server, time.Since(m.Client.Start()) < time.Second))
				default:
					m.Decline()
				}
			})
		}
		equal(t, a.ask("line", "$JS.API.OTHER")+b.ask("line", "$JS.API.OTHER")+a.ask("office", "line.API.OTHER"), "503503503")

		// This wildcard subscriber makes copies of the requests travel to c. The handlers that
		// serve only c's own clients must not act on those copies.
		c.acc.Handle(">", func(*broker.Msg) {})
		is(t, c.Settle(t.Context()), nil)
		equal(t, a.ask("line", "$JS.API.INFO"), "LINE@atrue")
		equal(t, b.ask("line", "$JS.API.INFO"), "LINE@true")
		equal(t, a.ask("office", "line.API.INFO"), "OFFICE@atrue")
		equal(t, strings.Count(a.ask("line", "$SYS.REQ.USER.INFO"), `"user":"line"`), 1)
	})
}

func TestCloseDeliversQueuedMessages(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Network, a, b, _ *simNode) {
		var got atomic.Int32
		b.acc.Handle("x", func(*broker.Msg) {
			time.Sleep(time.Millisecond)
			got.Add(1)
		})
		is(t, b.Settle(t.Context()), nil)
		for range 100 {
			a.acc.Publish("x", "", nil, make([]byte, 5000))
		}
		is(t, a.Close(), nil)
		equal(t, got.Load(), 100)
	})
}

func TestEveryNodeReportsConnections(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Network, a, _, _ *simNode) {
		for _, subject := range []string{"ACCOUNT.PING.CONNZ", "SERVER.PING.CONNZ"} {
			equal(t, strings.Count(a.ask("line", "$SYS.REQ."+subject), `"num_connections"`), 3)
		}
	})
}

// A client at another node can reach a handler that serves only local clients in just one way: by
// replying through an import to a request whose reply subject is the handler's subject.
func TestUserInfoOfRemoteResponder(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Network, a, b, _ *simNode) {
		responder := b.client("line")
		requests, _ := responder.SubscribeSync("$JS.API.X")
		pass(time.Second)
		is(t, a.client("office").PublishRequest("line.API.X", "$SYS.REQ.USER.INFO", nil), nil)
		m, err := requests.NextMsgWithContext(second(t))
		is(t, err, nil)
		equal(t, b.ask("line", m.Reply), "503")
	})
}

// A request that the server itself makes gets "no responders" at once if the other node has no
// handler for it.
func TestAskOfAnotherNode(t *testing.T) {
	simulate(t, func(t *testing.T, _ *simnet.Network, a, b, _ *simNode) {
		_, err := b.o.Broker.Account().Named("LINE").Handle("q", (*broker.Msg).Decline)
		is(t, err, nil)
		answers, _ := a.client("line").SubscribeSync("answer")
		pass(time.Second)
		line := a.o.Broker.Account().Named("LINE")
		equal(t, line.Ask("other", "answer", nil, nil), false)
		equal(t, line.Ask("q", "answer", nil, nil), true)
		_, err = answers.NextMsgWithContext(second(t))
		is(t, err, nats.ErrNoResponders)
	})
}
