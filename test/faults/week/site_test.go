package week

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/quic-go/quic-go/testutils/simnet"

	"petiole/hub/ingest"
	"petiole/internal/broker"
	engine "petiole/internal/jetstream"
	sim "petiole/internal/testkit/simnet"
	"petiole/sync/auth"
	"petiole/sync/carrier/quic"
	"petiole/sync/export"
	"petiole/sync/link"
	"petiole/sync/transfer"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// node is a broker with an engine and a client.
type node struct {
	dir    string
	engine *engine.Engine
	js     jetstream.JetStream
}

func startNode(t *testing.T, o engine.Options) *node {
	t.Helper()
	n := &node{dir: t.TempDir()}
	b, err := broker.New(broker.Options{NoListen: true, JetStream: true, AfterRead: func() { n.engine.AfterRead() }})
	check(t, err)
	o.Account, o.Dir = b.Account(), n.dir
	n.engine, err = engine.Open(o)
	check(t, err)
	t.Cleanup(func() { check(t, errors.Join(b.Shutdown(context.Background()), n.engine.Close())) })
	check(t, b.Start())
	nc, err := nats.Connect("", nats.InProcessServer(b))
	check(t, err)
	t.Cleanup(nc.Close)
	n.js, err = jetstream.New(nc)
	check(t, err)
	return n
}

// disk returns the size of all files in the store.
func (n *node) disk(t *testing.T) (size int64) {
	t.Helper()
	check(t, filepath.Walk(n.dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			size += info.Size()
		}
		return err
	}))
	return size
}

// network carries packets in memory, or drops them while it is down.
type network struct {
	simnet.PerfectRouter
	down  atomic.Bool
	ports atomic.Uint32
}

// SendPacket implements [simnet.Router].
func (n *network) SendPacket(p simnet.Packet) error {
	if n.down.Load() {
		return nil
	}
	return n.PerfectRouter.SendPacket(p)
}

func (n *network) listen(string, *net.UDPAddr) (net.PacketConn, error) {
	return simnet.NewBlockingSimConn(&net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: int(n.ports.Add(1))}, n), nil
}

// connect links the shop to the hub, with one export.
func (n *network) connect(t *testing.T, shop, hub *node, x transfer.Export) *link.Edge {
	t.Helper()
	h, err := link.NewHub(link.HubOptions{
		Sink: ingest.New(ingest.Options{Engine: hub.engine}), Carrier: &quic.Carrier{Network: &sim.Override{UDP: n.listen}},
		Config: link.HubConfig{
			Listen: "127.0.0.1:0", TLS: auth.ServerTLS{Dir: hub.dir},
			Users: []auth.User{{Name: "shop", Password: "pw", Streams: []string{x.To}}},
		},
	})
	check(t, err)
	check(t, h.Start())
	t.Cleanup(func() { check(t, h.Close()) })
	device, err := auth.LoadDevice(shop.dir, nil, nil)
	check(t, err)
	e, err := link.NewEdge(link.EdgeOptions{
		Device: device, Sources: export.Engine(shop.engine), States: export.Meta(shop.engine.Meta()), Carrier: &quic.Carrier{Network: &sim.Override{UDP: n.listen}},
		Config: link.EdgeConfig{
			URLs: []string{"quic://" + h.Addr().String()}, Auth: auth.Login{User: "shop", Password: "pw"},
			TLS: auth.ClientTLS{Pinned: h.Fingerprint()}, Exports: []transfer.Export{x},
			// Make the edge reconnect rarely, because connection attempts cost real time. One
			// attempt per second for a simulated day would take most of the test's time.
			Timing: link.Timing{Reconnect: 20 * time.Second},
		},
	})
	check(t, err)
	e.Start()
	t.Cleanup(func() { check(t, e.Close()) })
	return e
}
