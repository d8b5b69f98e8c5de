package leafnode

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/nats/broker"
)

// The tests run in synctest bubbles, over connections in memory.

// node is a broker with a leaf-node server.
type node struct {
	*Server
	t   *testing.T
	acc *broker.Account
}

func newNode(t *testing.T, b broker.Options, o Options) *node {
	t.Helper()
	b.NoListen = true
	srv, err := broker.New(b)
	must(t, err)
	if o.Listener != nil {
		o.Listener.NoListen = true
	}
	s, err := New(srv, o)
	must(t, err)
	must(t, s.Start())
	t.Cleanup(func() {
		s.Close()
		time.Sleep(time.Minute) // lets the timers of the connections end
	})
	synctest.Wait()
	return &node{s, t, srv.Account()}
}

func newHub(t *testing.T) *node { return newNode(t, broker.Options{}, Options{Listener: &Listener{}}) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func same(t *testing.T, got, want any) {
	t.Helper()
	if g, w := fmt.Sprint(got), fmt.Sprint(want); g != w {
		t.Fatalf("got  %.2000q\nwant %.2000q", g, w)
	}
}

// dial connects to the node's port.
func (n *node) dial() net.Conn {
	ours, theirs := net.Pipe()
	go n.accept(theirs, nil)
	return ours
}

// remote returns a remote that leads to the node. login may be empty, or end with "@".
func (n *node) remote(login string) Remote {
	u, err := url.Parse("nats-leaf://" + login + "hub.test")
	must(n.t, err)
	return Remote{URLs: []*url.URL{u}, Dial: func(context.Context, *url.URL) (net.Conn, error) { return n.dial(), nil }}
}

// listen returns a function that takes the messages on subj so far, each as "subject reply data".
func (n *node) listen(subj, queue string) func() []string {
	var mu sync.Mutex
	var got []string
	_, err := n.acc.HandleQueue(subj, queue, func(m *broker.Msg) {
		mu.Lock()
		defer mu.Unlock()
		got = append(got, strings.Join(strings.Fields(fmt.Sprintf("%s %s %s", m.Subject, m.Reply, m.Data)), " "))
	})
	must(n.t, err)
	synctest.Wait()
	return func() (taken []string) {
		synctest.Wait()
		mu.Lock()
		defer mu.Unlock()
		taken, got = got, nil
		return taken
	}
}

// publish sends a message as a client does.
func (n *node) publish(subj, reply, data string) {
	p := n.acc.NewPublisherFor(&broker.ClientInfo{})
	p.Publish(subj, reply, nil, []byte(data))
	p.Flush()
}

// peer is a nats-server that a test plays by hand.
type peer struct {
	conn net.Conn
	mu   sync.Mutex
	got  bytes.Buffer
}

func (p *peer) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.got.Write(b)
}

// open connects a peer that has read the first INFO.
func (n *node) open() *peer {
	p := &peer{conn: n.dial()}
	go func() {
		_, _ = io.Copy(p, p.conn)
		_, _ = io.WriteString(p, "EOF")
	}()
	p.lines()
	return p
}

// join connects a peer with further fields in CONNECT.
func (n *node) join(name, fields string) *peer {
	p := n.open()
	p.say(fmt.Sprintf(`CONNECT {"name":%q,"headers":true%s}`, name, fields))
	return p
}

func (p *peer) say(lines ...string) {
	go func() { _, _ = io.WriteString(p.conn, strings.Join(lines, "\r\n")+"\r\n") }()
	synctest.Wait()
}

// lines takes the lines so far, without INFO, PING and the subscriptions that detect loops.
func (p *peer) lines() []string {
	synctest.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.got.Reset()
	return slices.DeleteFunc(strings.Split(p.got.String(), "\r\n"), func(line string) bool {
		return line == "" || line == "PING" || hasPrefix(line, "INFO ") || strings.Contains(line, " $LDS.")
	})
}

// messages is lines without changes of interest.
func (p *peer) messages() []string {
	return slices.DeleteFunc(p.lines(), func(line string) bool { return hasPrefix(line, "LS") })
}
