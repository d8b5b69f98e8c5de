package quic_test

import (
	"net"
	"testing"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/simnet"
	"petiole/sync/auth"
	"petiole/sync/link"
	"petiole/sync/transfer"
	"petiole/sync/transport/quic"
)

// quick holds intervals for tests that are at most a tenth of the defaults. The exception is the
// idle timeout, which stays long because a busy machine may stall.
var quick = link.Timing{
	Reconnect: 100 * time.Millisecond, Attempt: 2 * time.Second, Ping: 100 * time.Millisecond,
	Idle: 6 * time.Second, RetryMin: 200 * time.Millisecond, RetryMax: time.Second,
}

const password = "correct horse"

const anyPort = "127.0.0.1:0"

// rig holds a hub and the dependencies of an edge.
type rig struct {
	sources *linktest.Sources
	stream  *linktest.Stream
	states  *linktest.States
	targets *linktest.Targets
	hubDir  string
	hub     *link.Hub
	device  nkeys.KeyPair
	net     *network                                           // nil: real sockets
	socket  func(string, *net.UDPAddr) (net.PacketConn, error) // opens the hub's socket
	sock    net.PacketConn                                     // the hub's first socket
}

func newRigWithoutHub(t *testing.T) *rig {
	r := &rig{stream: linktest.NewStream(1), states: linktest.NewStates(), targets: linktest.NewTargets(), hubDir: t.TempDir(), device: linktest.Device(t)}
	r.sources = linktest.NewSources("READINGS", r.stream)
	return r
}

// newRig returns a rig on real sockets.
func newRig(t *testing.T) *rig {
	r := newRigWithoutHub(t)
	r.socket = func(network string, addr *net.UDPAddr) (net.PacketConn, error) { return net.ListenUDP(network, addr) }
	r.startHub(t, anyPort, nil)
	return r
}

// startHub replaces the rig's hub.
func (r *rig) startHub(t *testing.T, listen string, mod func(*link.HubConfig)) {
	t.Helper()
	c := link.HubConfig{
		Listen: listen, Name: "hub", TLS: auth.ServerTLS{Dir: r.hubDir}, Timing: quick,
		Users: []auth.User{{Name: "edge", Password: password, Streams: []string{"PLANT*"}}},
	}
	if mod != nil {
		mod(&c)
	}
	open := r.socket
	r.sock = nil
	h, err := link.NewHub(link.HubOptions{Config: c, Targets: r.targets, Transport: &quic.Transport{
		Network: &simnet.Override{UDP: func(network string, addr *net.UDPAddr) (net.PacketConn, error) {
			sock, err := open(network, addr)
			if r.sock == nil {
				r.sock = sock
			}
			return sock, err
		}},
	}})
	if err == nil {
		err = h.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.Close() })
	r.hub = h
}

// transport returns an edge's transport.
func (r *rig) transport() *quic.Transport {
	if r.net == nil {
		return &quic.Transport{}
	}
	return &quic.Transport{Network: &simnet.Override{UDP: r.net.listen}}
}

func (r *rig) url() string { return "quic://" + r.hub.Addr().String() }

func (r *rig) edge(t *testing.T, url string, mod func(*link.EdgeOptions)) *link.Edge {
	t.Helper()
	o := link.EdgeOptions{
		Config: link.EdgeConfig{
			URLs: []string{url}, Name: "edge1", Auth: auth.Login{User: "edge", Password: password},
			TLS: auth.ClientTLS{Pinned: r.hub.Fingerprint()}, Timing: quick,
			Exports: []transfer.Export{{Stream: "READINGS", To: "PLANT"}},
		},
		Device: r.device, Sources: r.sources, States: r.states, Transport: r.transport(), Software: "test",
	}
	if mod != nil {
		mod(&o)
	}
	e, err := link.NewEdge(o)
	if err != nil {
		t.Fatal(err)
	}
	e.Start()
	t.Cleanup(func() { e.Close() })
	return e
}
