package routes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/cluster/peering"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/testwait"
)

// member is a node with its broker.
type member struct {
	t *testing.T
	*Mesh
	srv *broker.Server
}

// start starts a node with routes to the addresses.
func start(t *testing.T, name string, edit func(*Options), routes ...string) *member {
	t.Helper()
	return startWith(t, broker.Options{ServerName: name}, edit, routes...)
}

// startWith is start for a broker with options.
func startWith(t *testing.T, of broker.Options, edit func(*Options), routes ...string) *member {
	t.Helper()
	interest, name := NewInterest(), of.ServerName
	of.Host, of.Port, of.Cluster, of.Interest = "127.0.0.1", -1, "C", interest.Change
	srv, err := broker.New(of)
	if err != nil {
		t.Fatal(err)
	}
	if err := srv.Start(); err != nil {
		t.Fatal(err)
	}
	o := Options{
		Broker: srv, Interest: interest, Cluster: "C", Name: name, ID: srv.ID(), Listen: "127.0.0.1:0",
		ClientURL: []string{srv.Addr().String()},
		Timing:    Timing{Beat: 50 * time.Millisecond, Retry: 20 * time.Millisecond, Silence: 10 * testwait.Patience},
	}
	for _, r := range routes {
		o.Routes = append(o.Routes, Route{Addr: r})
	}
	if edit != nil {
		edit(&o)
	}
	m := &member{t, New(o), srv}
	if err := m.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(m.stop)
	return m
}

func (m *member) stop() {
	ctx, cancel := context.WithTimeout(context.Background(), testwait.Patience)
	defer cancel()
	if err := errors.Join(m.Close(), m.srv.Shutdown(ctx)); err != nil && !errors.Is(err, net.ErrClosed) {
		m.t.Error(err)
	}
}

// client connects a client to the node.
func (m *member) client(opts ...nats.Option) *nats.Conn {
	m.t.Helper()
	nc, err := nats.Connect(m.srv.ClientURL(), append([]nats.Option{nats.Timeout(testwait.Patience)}, opts...)...)
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(nc.Close)
	return nc
}

// whole waits until each node is connected to all others and has their interest.
func whole(t *testing.T, all ...*member) {
	t.Helper()
	testwait.Until(t, "a full mesh", func() bool {
		for _, m := range all {
			if len(m.Peers()) != len(all)-1 {
				return false
			}
		}
		return true
	})
}

// three starts three nodes. The second and the third node each have a route only to the first.
func three(t *testing.T) []*member {
	t.Helper()
	a := start(t, "a", nil)
	all := []*member{a, start(t, "b", nil, a.Addr().String()), start(t, "c", nil, a.Addr().String())}
	whole(t, all...)
	return all
}

func flush(t *testing.T, nc *nats.Conn) {
	t.Helper()
	if err := nc.FlushTimeout(testwait.Patience); err != nil {
		t.Fatal(err)
	}
}

// heard waits until the node knows of n remote subscriptions to a subject.
func (m *member) heard(subject string, n int) {
	m.t.Helper()
	testwait.Until(m.t, fmt.Sprintf("%d subscriptions to %s", n, subject), func() bool { return m.srv.Account().HasInterest(subject) == (n > 0) })
}

func TestClientsOfAllNodes(t *testing.T) {
	all := three(t)
	var got [3]atomic.Int32
	for i, m := range all {
		nc := m.client()
		if _, err := nc.Subscribe("news.*", func(*nats.Msg) { got[i].Add(1) }); err != nil {
			t.Fatal(err)
		}
		flush(t, nc)
	}
	for _, m := range all {
		m.heard("news.x", 1)
	}
	testwait.Until(t, "everybody's interest", func() bool {
		for _, m := range all {
			for _, n := range m.connected() {
				if n.subs.Len() == 0 {
					return false
				}
			}
		}
		return true
	})
	for _, m := range all {
		nc := m.client()
		for range 100 {
			if err := nc.Publish("news.x", nil); err != nil {
				t.Fatal(err)
			}
		}
		flush(t, nc)
	}
	for i := range got {
		testwait.Until(t, "300 messages", func() bool { return got[i].Load() >= 300 })
	}
	// Make one more request, so that any late or duplicate message has arrived before the messages
	// are counted.
	if _, err := all[0].client().Request("nobody", nil, testwait.Patience); !errors.Is(err, nats.ErrNoResponders) {
		t.Errorf("request that nobody serves: %v", err)
	}
	for i := range got {
		if n := got[i].Load(); n != 300 {
			t.Errorf("client %d got %d messages", i, n)
		}
	}
}

// The members of a queue group at all nodes share its work, and replies reach the requester.
func TestRequestsAndQueueGroups(t *testing.T) {
	all := three(t)
	var served [3]atomic.Int32
	for i, m := range all {
		nc := m.client()
		if _, err := nc.QueueSubscribe("price", "tills", func(msg *nats.Msg) {
			served[i].Add(1)
			_ = msg.Respond([]byte("7"))
		}); err != nil {
			t.Fatal(err)
		}
		flush(t, nc)
	}
	testwait.Until(t, "the others' members", func() bool {
		for _, n := range all[0].connected() {
			if n.subs.Len() < 1 {
				return false
			}
		}
		return true
	})
	nc := all[0].client()
	const requests = 300
	for range requests {
		if m, err := nc.Request("price", nil, testwait.Patience); err != nil || string(m.Data) != "7" {
			t.Fatalf("%v, %v", m, err)
		}
	}
	sum := int32(0)
	for i := range served {
		n := served[i].Load()
		if sum += n; n < requests/10 {
			t.Errorf("member %d served %d of %d", i, n, requests)
		}
	}
	if sum != requests {
		t.Errorf("%d requests served, want %d", sum, requests)
	}
}

// A node's subscriptions are removed from the other nodes when it leaves. Clients learn of nodes
// that join and leave, and a returning node is reconnected.
func TestNodesComeAndGo(t *testing.T) {
	all := three(t)
	heard := make(chan struct{}, 100)
	nc := all[0].client(nats.DiscoveredServersHandler(func(*nats.Conn) { heard <- struct{}{} }))
	if name := nc.ConnectedClusterName(); name != "C" {
		t.Errorf("cluster %q", name)
	}
	testwait.Until(t, "three addresses", func() bool { return len(nc.Servers()) == 3 })

	far := all[2].client(nats.NoReconnect())
	if _, err := far.Subscribe("far", func(m *nats.Msg) { _ = m.Respond(nil) }); err != nil {
		t.Fatal(err)
	}
	flush(t, far)
	all[0].heard("far", 1)
	all[2].stop()
	all[0].heard("far", 0)
	if _, err := nc.Request("far", nil, testwait.Patience); !errors.Is(err, nats.ErrNoResponders) {
		t.Errorf("request to a node that has left: %v", err)
	}
	d := start(t, "d", nil, all[1].Addr().String())
	whole(t, all[0], all[1], d)
	testwait.Until(t, "the new node's address", func() bool { return strings.Contains(fmt.Sprint(nc.Servers()), d.srv.Addr().String()) })

	d.Leave()
	testwait.Until(t, "no clients sent to who leaves", func() bool { return !strings.Contains(fmt.Sprint(*urls(all[1])), d.srv.Addr().String()) })
}

// urls returns the URLs that the node advertises to clients.
func urls(m *member) *[]string {
	list := []string{}
	nc, err := nats.Connect(m.srv.ClientURL(), nats.Timeout(testwait.Patience))
	if err == nil {
		list = nc.DiscoveredServers()
		nc.Close()
	}
	return &list
}

// Two nodes that each have a route to the other form only one session.
func TestBothConnect(t *testing.T) {
	for range 10 {
		a, b := start(t, "a", nil), start(t, "b", nil)
		for _, to := range []*member{a, b} {
			a.connect(to.Addr().String())
			b.connect(to.Addr().String())
		}
		whole(t, a, b)
		nc, other := a.client(), b.client()
		sub, err := other.SubscribeSync("x")
		if err != nil {
			t.Fatal(err)
		}
		flush(t, other)
		a.heard("x", 1)
		if err := nc.Publish("x", nil); err != nil {
			t.Fatal(err)
		}
		if _, err := sub.NextMsg(testwait.Patience); err != nil {
			t.Fatal(err)
		}
		a.stop()
		b.stop()
	}
}

func TestRefusals(t *testing.T) {
	a := start(t, "a", func(o *Options) { o.User, o.Password = "route", "secret" })
	for name, c := range map[string]struct {
		edit func(*Options)
		want string
	}{
		"password": {func(o *Options) { o.User, o.Password = "route", "guess" }, "user or password is wrong"},
		"release":  {func(o *Options) { o.User, o.Password, o.Software = "route", "secret", "0.8.0" }, `node "release" runs "0.8.0"`},
		"nobody":   {nil, "user or password is wrong"},
		"cluster":  {func(o *Options) { o.User, o.Password, o.Cluster = "route", "secret", "D" }, `belongs to cluster "C"`},
	} {
		b := start(t, name, c.edit, a.Addr().String())
		testwait.Until(t, c.want, func() bool {
			st := b.Status()
			return len(st.Missing) == 1 && strings.Contains(st.Missing[0].Reason, c.want)
		})
		b.stop()
	}
	same := start(t, "b", func(o *Options) { o.User, o.Password = "route", "secret" }, a.Addr().String())
	whole(t, a, same)
	own := start(t, "a", func(o *Options) { o.User, o.Password = "route", "secret" }, a.Addr().String())
	testwait.Until(t, "its own name", func() bool {
		st := own.Status()
		return len(st.Missing) == 1 && strings.Contains(st.Missing[0].Reason, `both nodes are called "a"`)
	})
	twin := start(t, "b", func(o *Options) { o.User, o.Password = "route", "secret" }, a.Addr().String())
	testwait.Until(t, "a name twice", func() bool {
		st := twin.Status()
		return len(st.Missing) == 1 && strings.Contains(st.Missing[0].Reason, `called "b" is connected already`)
	})
}

// A peer that sends garbage is disconnected, and a silent one times out.
func TestBadInput(t *testing.T) {
	a := start(t, "a", func(o *Options) { o.Timing.Handshake, o.Timing.Silence = 200*time.Millisecond, 200*time.Millisecond })
	for _, text := range []string{"", "GET / HTTP/1.1\r\n\r\n", "CONNECT {}\r\nPING\r\n", "\xff\xff\xff\xff\x01aaaa", string(peering.AppendJSON(nil, 1, "text")), string(peering.AppendJSON(nil, peering.TypeEnd, 1))} {
		conn, err := net.Dial("tcp", a.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(conn, text); err != nil {
			t.Fatal(err)
		}
		if err := conn.SetReadDeadline(time.Now().Add(testwait.Patience)); err != nil {
			t.Fatal(err)
		}
		if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%q: the connection stays", text)
		}
		_ = conn.Close()
	}
	// Connect a fake node that sends no heartbeats.
	conn, err := net.Dial("tcp", a.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	if _, err := conn.Write(peering.AppendJSON(nil, 1, peering.Hello{Version: 2, Oldest: 2, Block: "cluster", Name: "mute", ID: "N", Session: "s"})); err != nil {
		t.Fatal(err)
	}
	if _, err := io.Copy(io.Discard, conn); err != nil && !errors.Is(err, net.ErrClosed) && !strings.Contains(err.Error(), "reset") {
		t.Error(err)
	}
	testwait.Until(t, "the end of the mute node", func() bool { return a.node("N") == nil })
	b := start(t, "b", nil, a.Addr().String())
	whole(t, a, b)
}

// A slow subscriber at another node slows its publishers down, and loses no messages.
func TestFastPublisher(t *testing.T) {
	// MaxPending is large here, so that a publisher under backpressure needs seconds to reach it.
	a := start(t, "a", func(o *Options) { o.MaxPending = 40 << 20 })
	b := start(t, "b", nil, a.Addr().String())
	whole(t, a, b)
	const count, size = 2000, 32 << 10
	var got atomic.Int32
	reader := b.client()
	if _, err := reader.Subscribe("much", func(m *nats.Msg) {
		if len(m.Data) == size {
			got.Add(1)
		}
	}); err != nil {
		t.Fatal(err)
	}
	flush(t, reader)
	a.heard("much", 1)
	// Node b reads nothing while its handler blocks.
	blocked, release := context.WithCancel(t.Context())
	defer release()
	if _, err := b.srv.Account().Handle("much", func(*broker.Msg) { <-blocked.Done() }); err != nil {
		t.Fatal(err)
	}
	nc, data := a.client(), make([]byte, size)
	published := make(chan error, 1)
	go func() {
		var err error
		for i := 0; i < count && err == nil; i++ {
			err = nc.Publish("much", data)
		}
		published <- err
	}()
	// A stall ends early while the sockets still take data, so wait until the queue has built up.
	testwait.Until(t, "a long queue", func() bool { return a.connected()[0].out[messages].Pending() > 2<<20 })
	began, before := time.Now(), a.srv.Stats().Stalls
	const stalls = 10
	testwait.Until(t, "more stalls", func() bool { return a.srv.Stats().Stalls > before+stalls })
	if took := time.Since(began); effort.Idle() && took < stalls*5*time.Millisecond {
		t.Errorf("%d stalls held the publisher back for only %v", stalls, took)
	}
	release()
	if err := <-published; err != nil {
		t.Fatal(err)
	}
	flush(t, nc)
	testwait.Until(t, "all messages", func() bool { return got.Load() == count })
}
