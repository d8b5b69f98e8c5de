package gateway_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/routes"
	"petiole/internal/base/subject/transform"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/simnet"
)

// world is a simulated network of clusters. Node "a1" belongs to cluster "a".
type world struct {
	*simnet.Network
	t            *testing.T
	nodes        map[string]*node
	routeBacklog int // the mesh's MaxPending for the nodes that are started from now on
}

type node struct {
	*gateway.Gateway
	t    *testing.T
	name string
	srv  *broker.Server
	mesh *routes.Mesh
	acc  *broker.Account // the account LINE
}

var (
	as  = []string{"a1", "a2", "a3"}
	bs  = []string{"b1", "b2", "b3"}
	cs  = []string{"c1", "c2", "c3"}
	all = []string{"a1", "a2", "a3", "b1", "b2", "b3", "c1", "c2", "c3"}
)

// simulate runs a test in fake time, with the named nodes connected.
func simulate(t *testing.T, names []string, test func(t *testing.T, w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{Network: simnet.New(), t: t, nodes: map[string]*node{}}
		w.SetDelay(time.Millisecond)
		for _, from := range all {
			for _, to := range all {
				if from[0] != to[0] && (from[0] == 'c' || to[0] == 'c') { // cluster c has a longer network delay than the others
					w.Slow(from, to, 20*time.Millisecond)
				}
			}
		}
		for _, name := range names {
			w.start(name, nil)
		}
		pass(3 * time.Second)
		test(t, w)
	})
}

// pass advances the simulated time.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// rest advances the simulated time far enough for all messages in flight to arrive.
func rest() { pass(200 * time.Millisecond) }

// start starts a node. Only the address of a1 is configured as a gateway; the node discovers all
// other addresses.
func (w *world) start(name string, edit func(*gateway.Options)) *node {
	cluster, interest, host := name[:1], routes.NewInterest(), w.Host(name)
	srv, err := broker.New(broker.Options{
		NoListen: true, ServerName: name, Cluster: cluster, Interest: interest.Change, NoAuthUser: "line",
		Users: []broker.User{
			{Name: "line", Password: "p", Account: "LINE"},
			{Name: "office", Password: "p", Account: "OFFICE"},
			{Name: "inboxes", Password: "p", Account: "LINE", Permissions: &broker.Permissions{Publish: broker.SubjectPermission{Allow: []string{"_INBOX.>"}}}},
			{Name: "responder", Password: "p", Account: "LINE", Permissions: &broker.Permissions{Responses: &broker.ResponsePermission{}}},
		},
		Accounts: []broker.AccountOptions{
			{
				Name: "LINE", Exports: []accounts.Export{{Subject: "line.>"}, {Subject: "ask", Service: true}},
				Mappings: []transform.Mapping{
					{Source: "unmapped", Destinations: []transform.Destination{{Subject: "mapped", Weight: 100}}},
					{Source: "service", Destinations: []transform.Destination{{Subject: "service.a", Weight: 100, Cluster: "a"}, {Subject: "service.other", Weight: 100}}},
				},
			},
			{Name: "OFFICE", Imports: []accounts.Import{
				{Account: "LINE", Subject: "line.>", To: "factory.>"}, {Account: "LINE", Subject: "ask", Service: true},
			}},
		},
	})
	check(w.t, err)
	n := &node{t: w.t, name: name, srv: srv, acc: srv.Account().Named("LINE")}
	n.mesh = routes.New(routes.Options{
		Broker: srv, Interest: interest, Cluster: cluster, Name: name, ID: srv.ID(),
		MaxPending: w.routeBacklog, Network: host, Listen: ":6222", Routes: []routes.Route{{Addr: cluster + "1:6222"}},
	})
	o := gateway.Options{
		Broker: srv, Interest: interest, Mesh: n.mesh, Cluster: cluster, Name: name, ID: srv.ID(),
		Network: host, Listen: ":7222", Remotes: []gateway.Remote{{Name: "a", Routes: []routes.Route{{Addr: "a1:7222"}}}},
	}
	if edit != nil {
		edit(&o)
	}
	n.Gateway = gateway.New(o)
	n.Serve("create", func(_ context.Context, from string, req []byte) ([]byte, error) {
		n.SetCatalog([]gateway.Stream{{Account: "LINE", Name: string(req)}})
		return []byte(from), nil
	})
	check(w.t, errors.Join(srv.Start(), n.mesh.Start(), n.Start()))
	w.t.Cleanup(n.stop)
	w.nodes[name] = n
	return n
}

func (n *node) stop() {
	check(n.t, errors.Join(n.Close(), n.mesh.Close(), n.srv.Shutdown(context.Background())))
}

// dial connects a client that the caller closes.
func (n *node) dial(user string) *nats.Conn {
	n.t.Helper()
	nc, err := nats.Connect("", nats.InProcessServer(n.srv), nats.UserInfo(user, "p"), nats.NoReconnect(), nats.SyncQueueLen(256),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
	check(n.t, err)
	return nc
}

func (n *node) client(user string) *nats.Conn {
	nc := n.dial(user)
	n.t.Cleanup(nc.Close)
	return nc
}

// listen subscribes to a subject. The returned function reports how many messages have arrived
// since it was last called.
func (n *node) listen(user, subject, queue string) func() int {
	got := make(chan *nats.Msg, 1000)
	_, err := n.client(user).ChanQueueSubscribe(subject, queue, got)
	check(n.t, err)
	return func() int { return drain(got) }
}

// claim is like listen, but subscribes as a stream's leader.
func (n *node) claim(subject, stream string) func() int {
	got := make(chan struct{}, 1000)
	_, err := n.acc.SubscribeLeader(subject, stream, 1, func(m *broker.Msg) {
		got <- struct{}{}
		m.Respond(nil, []byte(n.name))
	})
	check(n.t, err)
	return func() int { return drain(got) }
}

func drain[T any](ch chan T) (n int) {
	for ; len(ch) > 0; n++ {
		<-ch
	}
	return n
}

// answer replies to requests with the node's name, as a member of a queue group.
func (n *node) answer(user, subject string) *nats.Subscription {
	sub, err := n.client(user).QueueSubscribe(subject, "q", func(m *nats.Msg) { m.Respond([]byte(n.name)) })
	check(n.t, err)
	return sub
}

// ask sends a request from a new connection, and returns the reply or the error's text.
func (n *node) ask(user, subject string) string {
	nc := n.dial(user)
	defer nc.Close()
	m, err := nc.RequestWithContext(second(n.t), subject, nil)
	if err != nil {
		return err.Error()
	}
	return string(m.Data)
}

var nobody = nats.ErrNoResponders.Error()

// crossed returns the number of bytes sent between clusters.
func (w *world) crossed() (size int64) {
	for from := range w.nodes {
		for to := range w.nodes {
			if from[0] != to[0] {
				size += w.Bytes(from, to)
			}
		}
	}
	return size
}

// second returns a context that ends in a second. The timeouts of nats.go pool their timers, which
// must not pass from one synctest bubble to another.
func second(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	t.Cleanup(cancel)
	return ctx
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T any](t *testing.T, got, want T, what ...any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%v: got %v, want %v", what, got, want)
	}
}

func mentions(t *testing.T, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Errorf("%v lacks %q", got, want)
	}
}
