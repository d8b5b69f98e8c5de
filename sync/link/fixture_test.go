package link

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/simnet/simtransport"
	"petiole/internal/testkit/testwait"
	"petiole/sync/auth"
	"petiole/sync/transfer"
)

// quick holds intervals for tests that are at most a tenth of the defaults, except for the idle
// timeout.
var quick = Timing{
	Reconnect: 100 * time.Millisecond, Attempt: 2 * time.Second, Ping: 100 * time.Millisecond,
	Idle: 6 * time.Second, RetryMin: 200 * time.Millisecond, RetryMax: time.Second,
}

// brisk returns the test timing with a short idle timeout.
func brisk() Timing {
	t := quick
	t.Idle = 600 * time.Millisecond
	return t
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
	hub     *Hub
	device  nkeys.KeyPair
	net     *simtransport.Network
}

func newRigWithoutHub(t *testing.T) *rig {
	t.Cleanup(func() { time.Sleep(testwait.Patience) }) // wait for sleeping goroutines to end: the simulated clock stops when the test returns
	r := &rig{stream: linktest.NewStream(1), states: linktest.NewStates(), targets: linktest.NewTargets(), hubDir: t.TempDir(), device: linktest.Device(t), net: simtransport.New()}
	r.sources = linktest.NewSources("READINGS", r.stream)
	return r
}

// simulate runs a test with a hub, on a simulated clock and transport. The clock stands still while
// any goroutine can run: waiting costs nothing, and the machine's speed changes no timing.
func simulate(t *testing.T, test func(*testing.T, *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := newRigWithoutHub(t)
		r.startHub(t, anyPort, nil)
		test(t, r)
	})
}

// newHub returns a hub that is not started.
func (r *rig) newHub(t *testing.T, mod func(*HubOptions)) *Hub {
	t.Helper()
	o := HubOptions{Targets: r.targets, Transport: r.net, Software: "test", Config: HubConfig{
		Listen: anyPort, Name: "hub", ID: "HUB1", TLS: auth.ServerTLS{Dir: r.hubDir}, Timing: quick,
		Users: []auth.User{{Name: "edge", Password: password, Streams: []string{"PLANT*"}}},
	}}
	if mod != nil {
		mod(&o)
	}
	h, err := NewHub(o)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// start starts h and makes it the rig's hub.
func (r *rig) start(t *testing.T, h *Hub) {
	t.Helper()
	if err := h.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.Close() })
	r.hub = h
}

// startHub starts a hub at an address. It does not stop the previous hub.
func (r *rig) startHub(t *testing.T, listen string, mod func(*HubConfig)) {
	t.Helper()
	r.start(t, r.newHub(t, func(o *HubOptions) {
		if o.Config.Listen = listen; mod != nil {
			mod(&o.Config)
		}
	}))
}

// prepareHub restarts the hub with other options.
func (r *rig) prepareHub(t *testing.T, mod func(*HubOptions)) {
	t.Helper()
	r.hub.Close()
	r.start(t, r.newHub(t, mod))
}

// otherCertificate generates a certificate that no hub has yet, and returns its directory.
func otherCertificate(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if _, err := auth.LoadCertificates(&auth.ServerTLS{Dir: dir}, false, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	return dir
}

func (r *rig) url() string { return "quic://" + r.hub.Addr().String() }

func (r *rig) edge(t *testing.T, url string, mod func(*EdgeOptions)) *Edge {
	t.Helper()
	o := EdgeOptions{
		Config: EdgeConfig{
			URLs: []string{url}, Name: "edge1", Auth: auth.Login{User: "edge", Password: password},
			TLS: auth.ClientTLS{Pinned: r.hub.Fingerprint()}, Timing: quick,
			Exports: []transfer.Export{{Stream: "READINGS", To: "PLANT"}},
		},
		Device: r.device, Sources: r.sources, States: r.states, Transport: r.net, Software: "test",
	}
	if mod != nil {
		mod(&o)
	}
	e, err := NewEdge(o)
	if err != nil {
		t.Fatal(err)
	}
	e.Start()
	t.Cleanup(func() { e.Close() })
	return e
}
