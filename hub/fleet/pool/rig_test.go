package pool_test

import (
	"encoding/binary"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nkeys"
	udp "github.com/quic-go/quic-go/testutils/simnet"

	"petiole/hub/fleet/pool"
	"petiole/hub/fleet/tracker"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/nodetest"
	"petiole/internal/testkit/simnet"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/sync/auth"
	"petiole/sync/export"
	"petiole/sync/link"
	"petiole/sync/session"
	"petiole/sync/transfer"
	"petiole/sync/transport/quic"
)

// rig is a cluster whose nodes listen for edges.
type rig struct {
	*nodetest.Cluster
	t       *testing.T
	net     *simnet.Network // the simulated network between the nodes; if nil, the test uses loopback and the real clock
	packets udp.PerfectRouter
	ports   atomic.Int32
	hubs    [3]*hub // nil for a node that does not listen
}

type hub struct {
	*pool.Listener
	sock net.PacketConn
}

// simulate runs a test on a simulated clock and network. configure is passed on as
// [nodetest.Options.Configure].
func simulate(t *testing.T, configure func(int, *nodetest.Config), test func(*testing.T, *rig)) {
	t.Helper()
	simulateAs(t, nodetest.Options{Configure: configure}, test)
}

func simulateAs(t *testing.T, o nodetest.Options, test func(*testing.T, *rig)) {
	t.Helper()
	bubble.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(testwait.Patience) }) // the clock stops when the test ends, so sleeping goroutines must finish first
		o.Net = simnet.New()
		o.Net.SetDelay(time.Millisecond)
		test(t, start(t, o))
	})
}

func start(t *testing.T, o nodetest.Options) *rig {
	r := &rig{Cluster: nodetest.Start(t, o), t: t, net: o.Net}
	for i := range r.hubs {
		r.listen(i)
		t.Cleanup(func() { r.unlisten(i) })
	}
	for _, h := range slices.Concat(r.hubs[:], r.hubs[:]) { // go over the nodes twice: in the first pass each adds its certificate, and in the second each receives all certificates
		r.Await("the nodes agree", func() bool { return h.Sync(t.Context()) == nil && len(h.URLs()) == len(r.hubs) })
	}
	return r
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (r *rig) check(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// socket is a [simnet.Override.UDP].
func (r *rig) socket(network string, addr *net.UDPAddr) (net.PacketConn, error) {
	local := &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)}
	if r.net == nil {
		return net.ListenUDP(network, local)
	}
	if local.Port = addr.Port; addr.Port == 0 {
		local.Port = 10000 + int(r.ports.Add(1))
	}
	return udp.NewSimConn(local, &r.packets), nil
}

func (r *rig) listen(i int) {
	m, h := r.Nodes[i], &hub{}
	l := must(link.NewHub(link.HubOptions{
		Config: link.HubConfig{
			Listen: fmt.Sprint("127.0.0.1:", 7000+i), Name: m.Name, TLS: auth.ServerTLS{Dir: m.Dir}, Clustered: true,
			Users: []auth.User{{Name: "edge", Password: "pw", Streams: []string{"*"}}},
		},
		Targets: tracker.Guard(m.Node.Edges.Targets), Devices: m.Node.Edges.Registry.Edges(), Obstacles: m.Node.Edges.Obstacles,
		Rights:   func(*auth.Identity) *plan.Rights { return &plan.Rights{Read: []plan.Import{{Stream: "JOBS"}}} },
		Services: []func(*session.Session, *auth.Identity){func(s *session.Session, id *auth.Identity) { m.Node.Edges.Imports.Attach(s, id, nil) }},
		Log:      slog.New(slog.NewTextHandler(r.t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})).With("at", m.Name),
		Transport: &quic.Transport{Network: &simnet.Override{UDP: func(network string, addr *net.UDPAddr) (_ net.PacketConn, err error) {
			h.sock, err = r.socket(network, addr)
			return h.sock, err
		}}},
	}))
	r.check(l.Start())
	h.Listener = m.Node.Edges.Listen(pool.ListenerOptions{
		Hub: l, Advertise: []string{"quic://" + l.Addr().String()}, Describe: func() fleet.Hub { return fleet.Hub{Name: m.Name} },
	})
	r.hubs[i] = h
}

func (r *rig) unlisten(i int) {
	if h := r.hubs[i]; h != nil {
		h.Close()
		h.Hub.Close()
		r.hubs[i] = nil
	}
}

// kill stops a node without notifying edges or other nodes.
func (r *rig) kill(i int) {
	r.hubs[i].sock.Close()
	r.Kill(i)
	r.unlisten(i)
}

func (r *rig) restart(i int) {
	r.Restart(i)
	r.listen(i)
}

func (r *rig) js(i int) jetstream.JetStream {
	return must(jetstream.New(r.Connect(i), jetstream.WithDefaultTimeout(testwait.Patience)))
}

// edge is a simulated edge with one exported stream. Each message has the edge's name as its
// subject, and its own sequence as its data.
type edge struct {
	*link.Edge
	name     string
	last     atomic.Uint64
	watchers sync.Map
	states   sync.Map
	runs     []export.Run
}

// edge starts an edge that is configured with one node and exports to SALES.
func (r *rig) edge(name string, node int, mods ...func(*link.EdgeOptions)) *edge {
	e := &edge{name: name}
	o := link.EdgeOptions{
		Config: link.EdgeConfig{
			URLs: r.hubs[node].Advertise, Name: name, Auth: auth.Login{User: "edge", Password: "pw"},
			TLS: auth.ClientTLS{Pinned: r.hubs[node].Hub.Fingerprint()}, Exports: []transfer.Export{{Stream: "POS", To: "SALES"}},
		},
		Device: must(nkeys.CreateUser(nkeys.AlgEd25519)), Sources: e, States: states{&e.states}, Transport: &quic.Transport{Network: &simnet.Override{UDP: r.socket}},
	}
	for _, mod := range mods {
		mod(&o)
	}
	e.Edge = must(link.NewEdge(o))
	e.Start()
	r.t.Cleanup(func() { e.Close() })
	return e
}

func (e *edge) add(n uint64) {
	e.last.Add(n)
	for fn := range e.watchers.Range {
		(*fn.(*func()))()
	}
}

func (e *edge) acknowledged() uint64 { return e.Status().Exports[0].Through }

func (e *edge) Stream(string, string) (export.Source, bool) { return e, true }
func (e *edge) WatchStreams(func()) func()                  { return func() {} }
func (e *edge) UID() [16]byte                               { return [16]byte{1} }
func (e *edge) Opened() uint64                              { return 0 }
func (e *edge) Runs() []export.Run                          { return slices.Clone(e.runs) }

func (e *edge) NoteRuns(runs ...export.Run) error {
	e.runs = append(e.runs, runs...)
	return nil
}

func (e *edge) DurableState() storage.State {
	last := e.last.Load()
	return storage.State{First: 1, Last: last, Msgs: last, Bytes: 128 * last}
}

func (e *edge) Range(seq uint64, fn func(storage.Message) bool) error {
	for last := e.last.Load(); seq <= last; seq++ {
		data := make([]byte, 128)
		binary.BigEndian.PutUint64(data, seq)
		if !fn(storage.Message{Seq: seq, Time: time.Now().UnixNano(), Subject: e.name, Data: data}) {
			break
		}
	}
	return nil
}

func (e *edge) Watch(fn func()) func() {
	e.watchers.Store(&fn, nil)
	return func() { e.watchers.Delete(&fn) }
}

type states struct{ m *sync.Map }

func (s states) Get(key string) ([]byte, error) {
	v, _ := s.m.Load(key)
	b, _ := v.([]byte)
	return b, nil
}

func (s states) Put(key string, value []byte) error {
	s.m.Store(key, value)
	return nil
}

// drain waits until the hub has acknowledged all messages that the edges have now.
func (r *rig) drain(all ...*edge) {
	r.t.Helper()
	want := make([]uint64, len(all))
	for i, e := range all {
		want[i] = e.last.Load()
	}
	for i, e := range all {
		r.Await(e.name+" is drained", func() bool { return e.acknowledged() >= want[i] })
	}
}

// verify checks that every running node has each message of the edges once and in order.
func (r *rig) verify(all ...*edge) {
	r.t.Helper()
	r.drain(all...)
	var total uint64
	for _, e := range all {
		total += e.last.Load()
	}
	for _, m := range r.Nodes {
		if m.Engine == nil {
			continue
		}
		r.Await(m.Name+" has all messages", func() bool { s, ok := m.Engine.Stream("SALES"); return ok && s.DurableState().Msgs >= total })
		s, _ := m.Engine.Stream("SALES")
		last := map[string]uint64{}
		r.check(s.Range(1, func(msg storage.Message) bool {
			if last[msg.Subject]++; binary.BigEndian.Uint64(msg.Data) != last[msg.Subject] {
				r.t.Errorf("%s has message %d of %s in the place of %d", m.Name, binary.BigEndian.Uint64(msg.Data), msg.Subject, last[msg.Subject])
			}
			return !r.t.Failed()
		}))
	}
}
