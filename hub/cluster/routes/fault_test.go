package routes

import (
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/testwait"
)

// An account's exports reach its importers at all nodes. Each queue group gets one copy, and a
// request without subscribers gets "no responders".
func TestImportsAtOtherNodes(t *testing.T) {
	of := broker.Options{
		Users: []broker.User{{Name: "line", Password: "p", Account: "LINE"}, {Name: "office", Password: "p", Account: "OFFICE"}},
		Accounts: []broker.AccountOptions{
			{Name: "LINE", Exports: []accounts.Export{{Subject: "line.>"}}},
			{Name: "OFFICE", Imports: []accounts.Import{{Account: "LINE", Subject: "line.>", To: "factory.>"}}},
		},
	}
	var all []*member
	var routes []string
	for _, of.ServerName = range []string{"a", "b", "c"} {
		all = append(all, startWith(t, of, nil, routes...))
		routes = []string{all[0].Addr().String()}
	}
	whole(t, all...)
	line := all[0].client(nats.UserInfo("line", "p"))
	if _, err := line.Request("line.state", nil, testwait.Patience); !errors.Is(err, nats.ErrNoResponders) {
		t.Errorf("request that nobody hears: %v", err)
	}
	var group, plain atomic.Int32
	for _, m := range all {
		nc := m.client(nats.UserInfo("office", "p"))
		for range 2 {
			if _, err := nc.QueueSubscribe("factory.>", "q", func(*nats.Msg) { group.Add(1) }); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := nc.Subscribe("factory.*", func(*nats.Msg) { plain.Add(1) }); err != nil {
			t.Fatal(err)
		}
		flush(t, nc)
	}
	testwait.Until(t, "the others' interest", func() bool {
		for _, n := range all[0].connected() {
			if n.subs.Len() < 3 {
				return false
			}
		}
		return true
	})
	const messages = 300
	for range messages {
		if err := line.Publish("line.state", nil); err != nil {
			t.Fatal(err)
		}
	}
	flush(t, line)
	testwait.Until(t, "all messages", func() bool { return group.Load() >= messages && plain.Load() >= messages*3 })
	for _, m := range all[1:] { // make a request from each node, so that any late or duplicate message has arrived afterwards
		if _, err := m.client(nats.UserInfo("line", "p")).Request("nobody", nil, testwait.Patience); !errors.Is(err, nats.ErrNoResponders) {
			t.Error(err)
		}
	}
	if group.Load() != messages || plain.Load() != messages*3 {
		t.Errorf("a group got %d copies of %d messages, three subscribers %d", group.Load(), messages, plain.Load())
	}
}

// A sender with much data for another node can wait for the route, and a single message may be
// larger than MaxPending.
func TestWaitForNode(t *testing.T) {
	const limit, size, messages = 256 << 10, 512 << 10, 200
	a := start(t, "a", func(o *Options) { o.MaxPending = limit })
	// Allow the subscriber a backlog of all messages, so that it is not disconnected as a slow
	// consumer.
	b := startWith(t, broker.Options{ServerName: "b", MaxPending: 2 * size * messages}, nil, a.Addr().String())
	whole(t, a, b)
	first := a.connected()[0]
	var got atomic.Int32
	reader := b.client()
	sub, err := reader.Subscribe("much", func(*nats.Msg) { got.Add(1) })
	if err == nil {
		err = sub.SetPendingLimits(-1, -1)
	}
	if err != nil {
		t.Fatal(err)
	}
	flush(t, reader)
	a.heard("much", 1)
	p, data := a.srv.Account().NewPublisher(), make([]byte, size)
	for i := range messages {
		if p.Congested("much") && !p.Await([]byte("much"), t.Context().Done()) {
			t.Fatalf("nobody listens any more at message %d", i)
		}
		p.Publish("much", "", nil, data)
		p.Flush()
	}
	testwait.Until(t, "all messages", func() bool { return got.Load() == messages || first.Gone() })
	if first.Gone() {
		t.Errorf("the node was disconnected after %d messages: %v", got.Load(), first.cause())
	}
}

// cutter is a proxy between nodes that can blackhole single connections.
type cutter struct {
	net.Listener
	to    string
	count atomic.Int32
	mute  atomic.Int32 // the number of the connection whose data is discarded, counted from 1
}

func (r *cutter) serve() {
	for {
		conn, err := r.Accept()
		if err != nil {
			return
		}
		to, err := net.Dial("tcp", r.to)
		if err != nil {
			_ = conn.Close()
			continue
		}
		n := r.count.Add(1)
		for _, way := range [][2]net.Conn{{conn, to}, {to, conn}} {
			go func() {
				defer func() { _, _ = way[0].Close(), way[1].Close() }()
				buf := make([]byte, 64<<10)
				for {
					k, err := way[0].Read(buf)
					if err != nil {
						return
					}
					if r.mute.Load() == n {
						continue
					}
					if _, err := way[1].Write(buf[:k]); err != nil {
						return
					}
				}
			}()
		}
	}
}

// The connection that carries messages between two nodes may be cut off while their other
// connections still carry heartbeats.
func TestMessagesCutOff(t *testing.T) {
	short := func(o *Options) { o.Timing.Silence = 500 * time.Millisecond }
	a := startWith(t, broker.Options{ServerName: "a", WriteDeadline: 600 * time.Millisecond}, short)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	between := &cutter{Listener: ln, to: a.Addr().String()}
	go between.serve()
	defer func() { _ = ln.Close() }()
	b := startWith(t, broker.Options{ServerName: "b", WriteDeadline: 600 * time.Millisecond}, short, ln.Addr().String())
	var before *node // keep the session in a variable, because on a busy machine it may end at any time
	testwait.Until(t, "a connection", func() bool {
		before = b.peer("a")
		return before != nil
	})
	between.mute.Store(between.count.Load() - int32(calls-messages))
	testwait.Until(t, "the end of the connection", before.Gone)
	whole(t, a, b)
}
